package reconcile

import "encoding/binary"

// codec encodes fields into a buffer of a fixed width, or decodes them from it. So one list of fields
// serves both directions. It uses big-endian order, so that sorting the bytes sorts by the fields.
type codec struct {
	buffer  []byte
	next    int
	decodes bool
}

// encoder returns a codec that overwrites b. What no field fills becomes zero.
func encoder(b []byte) *codec {
	clear(b)
	return &codec{buffer: b}
}

func decoder(b []byte) *codec { return &codec{buffer: b, decodes: true} }

// field returns the next n bytes of the buffer.
func (c *codec) field(n int) []byte {
	c.next += n
	return c.buffer[c.next-n : c.next]
}

func (c *codec) bytes(v []byte) {
	b := c.field(len(v))
	if c.decodes {
		copy(v, b)
	} else {
		copy(b, v)
	}
}

func (c *codec) bool(v *bool) {
	b := c.field(1)
	if c.decodes {
		*v = b[0] != 0
	} else if *v {
		b[0] = 1
	}
}

func (c *codec) uint8(v *uint8) {
	b := c.field(1)
	if c.decodes {
		*v = b[0]
	} else {
		b[0] = *v
	}
}

func (c *codec) uint16(v *uint16) {
	b := c.field(2)
	if c.decodes {
		*v = binary.BigEndian.Uint16(b)
	} else {
		binary.BigEndian.PutUint16(b, *v)
	}
}

func (c *codec) uint32(v *uint32) {
	b := c.field(4)
	if c.decodes {
		*v = binary.BigEndian.Uint32(b)
	} else {
		binary.BigEndian.PutUint32(b, *v)
	}
}

func (c *codec) int32(v *int32) {
	b := c.field(4)
	if c.decodes {
		*v = int32(binary.BigEndian.Uint32(b))
	} else {
		binary.BigEndian.PutUint32(b, uint32(*v))
	}
}

func (c *codec) uint64(v *uint64) {
	b := c.field(8)
	if c.decodes {
		*v = binary.BigEndian.Uint64(b)
	} else {
		binary.BigEndian.PutUint64(b, *v)
	}
}

func (c *codec) int64(v *int64) {
	b := c.field(8)
	if c.decodes {
		*v = int64(binary.BigEndian.Uint64(b))
	} else {
		binary.BigEndian.PutUint64(b, uint64(*v))
	}
}

package main

import (
	"bytes"
	"io"
	"net"
	"sync/atomic"
	"time"
)

// delayer is a TCP proxy that holds back what the server sends, without limiting the rate. It delays only that direction, because Go's timers
// are too coarse for half a millisecond.
type delayer struct {
	net.Listener
	delay atomic.Int64 // a time.Duration
}

// newDelayer listens. The caller must call forward, and Close.
func newDelayer() (*delayer, error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	return &delayer{Listener: l}, err
}

func (d *delayer) set(delay time.Duration) { d.delay.Store(int64(delay)) }

// forward connects each client to a server, until d is closed.
func (d *delayer) forward(server string) {
	for {
		client, err := d.Accept()
		if err != nil {
			return
		}
		go d.serve(client, server)
	}
}

// serve reports no errors: both sides see that their connection ends.
func (d *delayer) serve(client net.Conn, addr string) {
	defer client.Close() //nolint:errcheck // see above
	server, err := net.Dial("tcp", addr)
	if err != nil {
		return
	}
	go func() {
		_, _ = io.Copy(server, client)
		_ = server.Close()
	}()
	type chunk struct {
		data []byte
		due  time.Time
	}
	chunks := make(chan chunk, 16<<10)
	go func() {
		defer close(chunks)
		for buffer := make([]byte, 64<<10); ; {
			n, err := server.Read(buffer)
			if err != nil {
				return
			}
			chunks <- chunk{bytes.Clone(buffer[:n]), time.Now().Add(time.Duration(d.delay.Load()))}
		}
	}()
	for c := range chunks {
		if left := time.Until(c.due); left > 0 {
			<-time.After(left)
		}
		_, _ = client.Write(c.data)
	}
}

// realRoundTrip returns the median time, in milliseconds, that a byte takes through a delayer and back.
func realRoundTrip(delay time.Duration) (float64, error) {
	echo, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return 0, err
	}
	defer echo.Close() //nolint:errcheck // it has no data
	go func() {
		conn, err := echo.Accept()
		if err == nil {
			_, _ = io.Copy(conn, conn)
			_ = conn.Close()
		}
	}()
	d, err := newDelayer()
	if err != nil {
		return 0, err
	}
	defer d.Close() //nolint:errcheck // it has no data
	d.set(delay)
	go d.forward(echo.Addr().String())
	conn, err := net.Dial("tcp", d.Addr().String())
	if err != nil {
		return 0, err
	}
	defer conn.Close() //nolint:errcheck // all is read
	var times []float64
	for ping := []byte{0}; len(times) < 9 && err == nil; {
		start := time.Now()
		if _, err = conn.Write(ping); err == nil {
			_, err = conn.Read(ping)
		}
		times = append(times, time.Since(start).Seconds()*1000)
	}
	return seriesOf(times).median, err
}

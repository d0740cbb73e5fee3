package starter

import "github.com/walferry/walferry/internal/config"

// chooseCompression leaves a deployment its codec. Another one would either stop its consumers or enlarge its topics.
func (f *File) chooseCompression(inspected bool) []Line {
	const unknown = "the codec of an existing deployment is not known, so this file has "
	d := f.continued
	mayContinueEnvironment := !inspected && f.slot == environmentSlot
	switch {
	case f.sink != "":
	case d != nil && d.recorded != nil:
		if d.recorded.Kind == "kafka" {
			f.compression = config.CompressionIn(d.recorded.Keys)
		}
	case d != nil, mayContinueEnvironment:
		f.compression = ""
		return []Line{{"note", unknown + "lz4, the default. If its last file had kafka.compression, copy that: " + config.CompressionRisk}}
	case !inspected && !f.unreachable: // notInspected has the one note about a database that was not reached
		return []Line{{"note", unknown + "compression: none. If it replaces a file without that key, set lz4, or the topics need more disk"}}
	}
	return nil
}

func (f *File) compressionYAML() string {
	const comment = " # lz4 can save two thirds of the disk, but some clients need a codec for it: docs/reference/readers.md\n"
	switch {
	case f.fromEnvironment, f.compression == "":
		return "  # compression is lz4 by default\n"
	case f.compression == "none":
		return "  compression: none" + comment
	}
	return "  compression: " + f.compression + "\n"
}

package file

import "os"

// pathWriter appends to the file that has a path at the time of each write. An open file that was deleted or replaced would still accept
// events, which nobody could read.
type pathWriter struct{ file *os.File }

// Write appends lines to the file. If the path no longer leads to it, Write opens the path again.
func (w *pathWriter) Write(lines []byte) (int, error) {
	if !w.isAtPath() {
		_ = w.close() // its lines are synced, so a close error is harmless
		file, err := open(w.file.Name())
		if err != nil {
			return 0, err
		}
		w.file = file
	}
	return w.file.Write(lines)
}

func (w *pathWriter) isAtPath() bool {
	opened, err := w.file.Stat()
	if err != nil {
		return false
	}
	atPath, err := os.Stat(w.file.Name())
	return err == nil && os.SameFile(opened, atPath)
}

func (w *pathWriter) sync() error { return syncOf(w.file)() }

func (w *pathWriter) close() error { return w.file.Close() }

package servers

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"time"
)

// initdb takes far more CPU than a copy, and the tests create hundreds of clusters. So a cluster with initdb's usual arguments is a copy
// of a template. walferry tells clusters apart by their system identifier, so each copy gets a new one.

// template returns a data directory that initdb has made with these binaries. It is kept beside them.
func (pg *PG) template(ctx context.Context) (string, error) {
	binaries := filepath.Dir(pg.bin)
	return filledIn(filepath.Dir(binaries), filepath.Base(binaries)+"-template", nil, func(dir string) error {
		if err := pg.initdb(ctx, nil); err != nil {
			return errors.Join(err, os.RemoveAll(pg.DataDir()))
		}
		return errors.Join(os.CopyFS(dir, os.DirFS(pg.DataDir())), os.RemoveAll(pg.DataDir()))
	})
}

// copyTemplate creates the data directory from a template.
func (pg *PG) copyTemplate(template string) error {
	if err := os.Mkdir(pg.DataDir(), 0o700); err != nil {
		return err
	}
	if err := os.CopyFS(pg.DataDir(), os.DirFS(template)); err != nil {
		return err
	}
	// As in initdb, the upper half is the time.
	id := uint64(time.Now().Unix())<<32 | uint64(rand.Uint32())
	if err := errors.Join(setIDInControlFile(pg.DataDir(), id), setIDInFirstSegment(pg.DataDir(), id)); err != nil {
		return fmt.Errorf("set the system identifier: %w", err)
	}
	return filepath.WalkDir(pg.DataDir(), func(path string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		return giveAway(path, pg.account)
	})
}

// setIDInControlFile changes the identifier, with which pg_control begins.
func setIDInControlFile(dataDir string, id uint64) error {
	return editControlFile(dataDir, func(fields []byte) { binary.NativeEndian.PutUint64(fields, id) })
}

// WrapAround restarts the server as if 2^32 transactions had passed. Unlike pg_resetwal, it keeps the WAL of the slots. It needs
// Postgres 15, which takes the next transaction ID from pg_control after a clean shutdown.
func (pg *PG) WrapAround(ctx context.Context) error {
	if err := pg.Stop("fast"); err != nil {
		return err
	}
	err := editControlFile(pg.DataDir(), func(fields []byte) {
		next := fields[64:] // checkPointCopy.nextXid
		binary.NativeEndian.PutUint64(next, binary.NativeEndian.Uint64(next)+1<<32)
	})
	if err != nil {
		return err
	}
	return pg.Start(ctx)
}

// editControlFile changes the fields of pg_control, which are followed by their CRC-32C. The length of the fields depends on the version,
// so the place of the checksum is found by its value.
func editControlFile(dataDir string, change func(fields []byte)) error {
	path := filepath.Join(dataDir, "global", "pg_control")
	control, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	castagnoli := crc32.MakeTable(crc32.Castagnoli)
	for end := 8; end+4 <= len(control); end += 4 {
		fields, checksum := control[:end], control[end:]
		if crc32.Checksum(fields, castagnoli) == binary.NativeEndian.Uint32(checksum) {
			change(fields)
			binary.NativeEndian.PutUint32(checksum, crc32.Checksum(fields, castagnoli))
			return os.WriteFile(path, control, 0o600)
		}
	}
	return fmt.Errorf("found no checksum in %s", path)
}

// setIDInFirstSegment changes xlp_sysid in the header of the only WAL segment. That header has no checksum.
func setIDInFirstSegment(dataDir string, id uint64) error {
	const offset = 24
	segment, err := os.OpenFile(filepath.Join(dataDir, "pg_wal", "000000010000000000000001"), os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = segment.WriteAt(binary.NativeEndian.AppendUint64(nil, id), offset)
	return errors.Join(err, segment.Close())
}

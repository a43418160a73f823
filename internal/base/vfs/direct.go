package vfs

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"math"
	"slices"
	"sync/atomic"
	"syscall"
	"time"
)

// BlockSize is the alignment that File.WriteDirect needs, in bytes.
const BlockSize = 4096

// WholeBlocks returns the part of the range [from, to) that consists of whole blocks. It is empty,
// but within the range, if there are none.
func WholeBlocks(from, to int64) (first, end int64) {
	first = min((from+BlockSize-1)/BlockSize*BlockSize, to)
	return first, max(first, to/BlockSize*BlockSize)
}

// directPause is the time without direct writes after one has failed for a reason that can pass.
const directPause = time.Minute

// DirectWriter makes the direct writes to one file system. The zero value is ready to use.
type DirectWriter struct {
	pausedUntil atomic.Int64 // in nanoseconds since 1970
}

// Usable reports whether a direct write is worth a try.
func (d *DirectWriter) Usable(now time.Time) bool { return now.UnixNano() >= d.pausedUntil.Load() }

// Write reports whether File.WriteDirect has succeeded. If not, the caller writes the same bytes to
// the page cache, which succeeds or reports the cause.
func (d *DirectWriter) Write(f File, pieces [][]byte, offset int64, now time.Time, logger *slog.Logger) bool {
	err := f.WriteDirect(pieces, offset)
	if err == nil {
		return true
	}
	level, until := slog.LevelWarn, now.Add(directPause).UnixNano()
	if IsAny(err, errors.ErrUnsupported, syscall.EINVAL, fs.ErrNotExist, fs.ErrPermission) {
		level, until = slog.LevelInfo, math.MaxInt64
	}
	if d.pausedUntil.Swap(until) <= now.UnixNano() {
		logger.Log(context.Background(), level, "cannot write with O_DIRECT; using the page cache", "error", err)
	}
	return false
}

func (f osFile) WriteDirect(pieces [][]byte, offset int64) error {
	return writeDirect(f.File, pieces, offset)
}

// pieceWriter is a file that can write several pieces with one system call.
type pieceWriter interface {
	writePieces(pieces [][]byte, offset int64) error
}

// WritePieces writes pieces, one after another, like one call of WriteAt.
func WritePieces(f File, pieces [][]byte, offset int64) error {
	if w, ok := f.(pieceWriter); ok {
		return w.writePieces(pieces, offset)
	}
	return writeJoined(f, pieces, offset)
}

func writeJoined(f File, pieces [][]byte, offset int64) error {
	_, err := f.WriteAt(slices.Concat(pieces...), offset)
	return err
}

func (f osFile) writePieces(pieces [][]byte, offset int64) error {
	if writeVector(f.File, pieces, offset) == nil {
		return nil
	}
	return writeJoined(f, pieces, offset) // it completes a short write, or reports the cause
}

// SizeOf returns the size of all pieces, in bytes.
func SizeOf(pieces [][]byte) (n int) {
	for _, p := range pieces {
		n += len(p)
	}
	return n
}

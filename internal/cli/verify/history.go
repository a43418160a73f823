package verify

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"math/rand/v2"
	"strconv"
)

// ValueBytesMin is the minimum size of a record's value.
const ValueBytesMin = 32

// keys is the number of different keys in a partition.
const keys = 100

// History describes the records of one run and holds their acknowledgements. It is not safe for
// concurrent use.
type History struct {
	Run        string  `json:"run"` // part of each key
	Topic      string  `json:"topic"`
	Shared     bool    `json:"shared"` // the topic may contain other records
	ValueBytes int     `json:"value_bytes"`
	Start      []int64 `json:"start"` // end offset of each partition before the first record

	acks [][]int64 // by partition and record number: the offset + acked, or 0 without an acknowledgement
}

// acked is added to offsets in History.acks. An acknowledgement without an offset has offset -1.
const acked = 2

func (h *History) acknowledge(partition int32, number, offset int64) {
	list := &h.acks[partition]
	for int64(len(*list)) <= number {
		*list = append(*list, 0)
	}
	(*list)[number] = offset + acked
}

// end returns the offset after the last acknowledged record.
func (h *History) end(partition int32) int64 {
	end := h.Start[partition]
	for _, a := range h.acks[partition] {
		end = max(end, a-acked+1)
	}
	return end
}

func (h *History) key(partition int32, number int64) []byte {
	return fmt.Appendf(nil, "%s/%d/%d", h.Run, partition, number%keys)
}

// ours reports whether a record with this key belongs to the run.
func (h *History) ours(key []byte) bool {
	run, _, ok := bytes.Cut(key, []byte("/"))
	return ok && string(run) == h.Run
}

// value returns the record's number and letters that depend on run, partition and number.
func (h *History) value(partition int32, number int64) []byte {
	run := fnv.New64a()
	_, _ = io.WriteString(run, h.Run)
	rng := rand.NewPCG(run.Sum64()+uint64(partition), uint64(number))
	v := append(strconv.AppendInt(make([]byte, 0, h.ValueBytes+16), number, 10), ' ')
	for len(v) < h.ValueBytes {
		bits := rng.Uint64()
		v = binary.LittleEndian.AppendUint64(v, letters(uint32(bits)))
		v = binary.LittleEndian.AppendUint64(v, letters(uint32(bits>>32)))
	}
	return v[:h.ValueBytes]
}

// letters returns a byte from 'a' to 'p' for every four bits, in their order.
func letters(bits uint32) uint64 {
	x := uint64(bits)
	x = (x | x<<16) & 0x0000ffff0000ffff
	x = (x | x<<8) & 0x00ff00ff00ff00ff
	x = (x | x<<4) & 0x0f0f0f0f0f0f0f0f
	return x + 'a'*0x0101010101010101
}

// number returns the number of a record of the run, and false if its contents differ from the
// contents that were sent.
func (h *History) number(partition int32, key, value []byte) (int64, bool) {
	text, _, _ := bytes.Cut(value, []byte(" "))
	n, err := strconv.ParseInt(string(text), 10, 64)
	return n, err == nil && n >= 0 && bytes.Equal(value, h.value(partition, n)) && bytes.Equal(key, h.key(partition, n))
}

// journal writes a history: a line of JSON, then a line with partition, number and offset for each
// acknowledgement.
type journal struct{ *bufio.Writer }

func newJournal(w io.Writer, h *History) (*journal, error) {
	j := &journal{bufio.NewWriter(w)}
	err := json.NewEncoder(j).Encode(h)
	if err == nil {
		err = j.Flush()
	}
	if err != nil {
		return nil, fmt.Errorf("write the journal: %w", err)
	}
	return j, nil
}

// acknowledge adds a line. The writer returns errors with the next Flush.
func (j *journal) acknowledge(partition int32, number, offset int64) {
	_, _ = fmt.Fprintf(j, "%d %d %d\n", partition, number, offset)
}

// ReadJournal reads a journal. It ignores an incomplete last line.
func ReadJournal(r io.Reader) (*History, error) {
	in := bufio.NewReader(r)
	line, err := in.ReadBytes('\n')
	h := &History{}
	if err == nil {
		err = json.Unmarshal(line, h)
	}
	if err != nil || h.Topic == "" || len(h.Start) == 0 || h.ValueBytes < ValueBytesMin {
		return nil, errors.New("the file is not a journal of `chronik verify`")
	}
	h.acks = make([][]int64, len(h.Start))
	for n := 2; ; n++ {
		line, err := in.ReadString('\n')
		if errors.Is(err, io.EOF) {
			return h, nil
		}
		if err != nil {
			return nil, err
		}
		var partition int32
		var number, offset int64
		if _, err := fmt.Sscanf(line, "%d %d %d\n", &partition, &number, &offset); err != nil || partition < 0 || int(partition) >= len(h.Start) ||
			number < 0 || number > int64(len(h.acks[partition]))+recordsMax {
			return nil, fmt.Errorf("line %d of the journal is invalid: %q", n, line)
		}
		h.acknowledge(partition, number, offset)
	}
}

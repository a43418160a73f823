package schema

import (
	"chronik/internal/base/budget"
	"chronik/internal/base/memory"
	"chronik/internal/base/wire"
)

// Memory is a node's budget for converting records, which can take hundreds of times their size:
// two bytes of Protobuf are a message with all its default values, and two bytes of JSON a node of
// a tree. It is safe for concurrent use. A nil Memory, as in the commands, has no budget.
//
// A conversion reserves once, before it starts, and then only computes. So whoever waits for this
// memory may hold anything else, and waits as for a processor: in order of arrival, and never for a
// client or a disk. A conversion must not start another one with the same Memory.
type Memory struct {
	budget      *wire.Budget
	budgetBytes int // a conversion that needs more runs alone
	workMax     int // a conversion that needs more is refused; 0 for no limit
	payloadMax  int
	done        <-chan struct{} // see Until
}

const (
	// NodeJSONBytesMax is the size of one payload as JSON on a node.
	NodeJSONBytesMax = 16 << 20
	// nodePayloadMax is the size of a payload that a node encodes, with plenty of memory.
	nodePayloadMax = 64 << 20
	// freeBytes is what a conversion may take without a reservation.
	freeBytes = 512 << 10
	// idleBytes is the memory that a node needs beside the work.
	idleBytes = 64 << 20
	// outputCopies covers the old and the new array of an output that grows.
	outputCopies = 3
)

// NewMemory returns the budget for a node with a memory limit.
func NewMemory(limit memory.Limit) *Memory {
	size := budget.Share(limit, 8)
	m := &Memory{budget: wire.NewBudget(size), budgetBytes: int(size), payloadMax: int(limit.Scale(nodePayloadMax))}
	if limit > 0 {
		m.workMax = int(budget.Share(limit, 1))
	}
	return m
}

// Until returns the same budget for a request. Once done is closed, waiting for it fails with
// [wire.ErrCanceled].
func (m *Memory) Until(done <-chan struct{}) *Memory {
	if m == nil {
		return nil
	}
	same := *m
	same.done = done
	return &same
}

// Admit returns an error that wraps ErrLimit if the node is too small for work of that many bytes.
// Estimates are upper bounds, so a lower threshold would refuse records that fit.
func (m *Memory) Admit(workBytes int) error {
	if m == nil || m.workMax == 0 || workBytes <= m.workMax {
		return nil
	}
	return Limit("converting the value takes about %d MiB, more than the node's memory limit; "+
		"raise that, or use smaller records", workBytes>>20)
}

// AdmitExact is like Admit for an estimate that is too close to leave room for the node itself.
func (m *Memory) AdmitExact(workBytes int) error { return m.Admit(idleBytes + workBytes) }

// Estimate is the range of the memory that a conversion takes.
type Estimate struct{ Least, Most int }

// Plus returns the estimate for both conversions at once.
func (e Estimate) Plus(other Estimate) Estimate {
	return Estimate{Least: e.Least + other.Least, Most: e.Most + other.Most}
}

// AdmitRange refuses a conversion only if it cannot fit beside the node itself. Otherwise it
// returns the bytes to reserve.
func (m *Memory) AdmitRange(e Estimate) (workBytes int, err error) {
	if m == nil || m.workMax == 0 {
		return e.Most, nil
	}
	return min(e.Most, m.workMax), m.AdmitExact(e.Least)
}

// Run calls convert once there is room for workBytes. The error is that of Admit, or of the wait.
func (m *Memory) Run(workBytes int, convert func()) error {
	if err := m.Admit(workBytes); err != nil {
		return err
	}
	return m.reserving(workBytes, convert)
}

// WriteJSON is like Run for a conversion to JSON, of which guess is the likely size. write must
// stop soon after outputMax bytes, and then return false. If the guess was too low, it is called
// again.
func (m *Memory) WriteJSON(workBytes, guess int, write func(outputMax int) bool) error {
	if m == nil {
		return m.write("JSON", workBytes, JSONBytesMax, JSONBytesMax, write)
	}
	return m.write("JSON", workBytes, guess, NodeJSONBytesMax, write)
}

// WritePayload is like WriteJSON for the opposite direction.
func (m *Memory) WritePayload(workBytes, guess int, write func(outputMax int) bool) error {
	if m == nil {
		return m.write("a payload", workBytes, JSONBytesMax, JSONBytesMax, write)
	}
	return m.write("a payload", workBytes, guess, m.payloadMax, write)
}

func (m *Memory) write(output string, workBytes, guess, most int, write func(int) bool) error {
	if err := m.Admit(workBytes); err != nil {
		return err
	}
	for size := min(guess, most); ; size = most {
		fits := false
		if err := m.reserving(workBytes+outputCopies*size, func() { fits = write(size) }); err != nil || fits {
			return err
		}
		if size == most {
			return Limit("the value has more than %d MiB as %s", most>>20, output)
		}
	}
}

func (m *Memory) reserving(bytes int, convert func()) error {
	if m != nil && bytes > freeBytes {
		held := int64(min(bytes, m.budgetBytes))
		if err := m.budget.Acquire(held, m.done); err != nil {
			return err
		}
		defer m.budget.Release(held)
	}
	convert()
	return nil
}

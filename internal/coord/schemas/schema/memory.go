package schema

import (
	"chronik/internal/base/budget"
	"chronik/internal/base/invariant"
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
}

const (
	// NodeJSONBytesMax is the size of one payload as JSON on a node.
	NodeJSONBytesMax = 16 << 20
	// nodePayloadMax is the size of a payload that a node encodes, with plenty of memory.
	nodePayloadMax = 64 << 20
	// freeBytes is what a conversion may take without a reservation.
	freeBytes = 512 << 10
	// outputCopies covers the old and the new array of an output that grows.
	outputCopies = 3
)

// NewMemory returns the budget for a node with a memory limit.
func NewMemory(limit memory.Limit) *Memory {
	size := budget.Share(limit, 8)
	m := &Memory{budget: wire.NewBudget(size), budgetBytes: int(size), payloadMax: int(limit.Scale(nodePayloadMax))}
	if limit > 0 {
		m.workMax = int(budget.Share(limit, 2))
	}
	return m
}

// Admit returns an error that wraps ErrLimit if the node is too small for work of that many bytes.
func (m *Memory) Admit(workBytes int) error {
	if m == nil || m.workMax == 0 || workBytes <= m.workMax {
		return nil
	}
	return Limit("converting the value takes about %d MiB, more than half of the node's memory limit; "+
		"raise that, or use smaller records", workBytes>>20)
}

// Run calls convert once there is room for workBytes. The error is that of Admit.
func (m *Memory) Run(workBytes int, convert func()) error {
	if err := m.Admit(workBytes); err != nil {
		return err
	}
	defer m.release(m.reserve(workBytes))
	convert()
	return nil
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
	try := func(size int) bool {
		defer m.release(m.reserve(workBytes + outputCopies*size))
		return write(size)
	}
	if guess < most && try(guess) || try(most) {
		return nil
	}
	return Limit("the value has more than %d MiB as %s", most>>20, output)
}

func (m *Memory) reserve(bytes int) (held int64) {
	if m == nil || bytes <= freeBytes {
		return 0
	}
	held = int64(min(bytes, m.budgetBytes))
	if m.budget.Acquire(held, nil) != nil {
		invariant.Report("a wait for memory that cannot be canceled has failed")
	}
	return held
}

func (m *Memory) release(held int64) {
	if held > 0 {
		m.budget.Release(held)
	}
}

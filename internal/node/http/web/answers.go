package web

import (
	"net/http"
	"sync"
	"time"

	memorybudget "chronik/internal/base/budget"
	"chronik/internal/base/wire"
)

// A list without pages can take a hundred megabytes while it is built and encoded. A route with
// such an answer counts its items beforehand. If they are more than a page, the request waits for
// their memory. It does so in a pool of its own, so that it keeps no slot from /v1/health.

// itemBytes is the memory for one item of an answer: its view, and the copies of its JSON that
// encoding makes.
const itemBytes = 2 << 10

var largeReads = Pool{"large reads", Reads.Size}

// Counting returns a copy of a route in the pool [Reads] whose answer may have far more than
// [PageMax] items. count estimates them without blocking. It runs only on a complete node, and
// before the permissions are checked.
func (r Route) Counting(count func(*http.Request) int) Route {
	r.count = count
	return r
}

// answerMemory has the budgets for large answers. Requests of other nodes have their own, because
// two nodes whose requests ask each other would otherwise both wait.
type answerMemory struct {
	once           sync.Once
	own, forwarded *wire.Budget
}

func (s *Server) answerBudget(r *http.Request) *wire.Budget {
	m := &s.answers
	m.once.Do(func() {
		limit := memorybudget.Share(s.opts.Memory, 16)
		m.own, m.forwarded = wire.NewBudget(limit), wire.NewBudget(limit)
	})
	if callerOf(r).via == viaPeer {
		return m.forwarded
	}
	return m.own
}

// counted is like [Server.limited] with the pool Reads, but lets a large answer wait for its
// memory.
func (s *Server) counted(count func(*http.Request) int, h http.HandlerFunc) http.HandlerFunc {
	small := s.limited(Reads, h)
	large := s.limited(largeReads, func(w http.ResponseWriter, r *http.Request) {
		_ = http.NewResponseController(w).SetReadDeadline(time.Time{}) // it would end the request
		budget := s.answerBudget(r)
		reserved, err := budget.AcquireLarge(int64(count(r))*itemBytes, r.Context().Done())
		if err != nil {
			fail(w, http.StatusServiceUnavailable, "the request has ended while it waited for memory; try again")
			return
		}
		answer := &reservedWriter{ResponseWriter: w, budget: budget, reserved: reserved}
		defer func() { budget.Release(answer.reserved) }()
		h(answer, r)
	})
	return func(w http.ResponseWriter, r *http.Request) {
		if count(r) > PageMax {
			large(w, r)
		} else {
			small(w, r)
		}
	}
}

// reservedWriter keeps only the memory of the encoded answer while a client reads it.
type reservedWriter struct {
	http.ResponseWriter
	budget   *wire.Budget
	reserved int64
}

// Unwrap returns the underlying writer, so that http.ResponseController can set deadlines.
func (w *reservedWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func (w *reservedWriter) Write(body []byte) (int, error) {
	w.budget.Force(int64(len(body)))
	w.budget.Release(w.reserved)
	w.reserved = int64(len(body))
	return w.ResponseWriter.Write(body)
}

// AllPartitions is for [Route.Counting], if an answer may have an item for each partition.
func (n *Node) AllPartitions(*http.Request) int { return n.Metadata.Image().PartitionCount() }

// LimitedTo returns how many of some items fit on the page that a request asks for with its
// parameter limit. Without one, no page has more than [PageMax].
func LimitedTo(r *http.Request, items int) int {
	q := Query{Values: r.URL.Query()}
	return min(items, q.Number("limit", PageMax, 1, items))
}

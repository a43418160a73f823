package group

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/base/record"
	"chronik/internal/coord/coordinator"
)

// runOperator runs the commands for pauses and resets.
func (s *script) runOperator(a args, group string) bool {
	switch a.Cmd {
	case "pause", "resume": // changes only the metadata
		put(&s.paused, group, a.Cmd == "pause")
	case "status": // starts=(t-0@5) also gives offsets; id=a asks for a reset
		s.operate(&Operation{Group: []byte(group), Starts: positions(a.vals("starts")), ResetID: a.str("id", "")})
	case "reset": // to=(t-0@5); with lowest=3, it is a skip of offset 4
		s.operate(&Operation{Group: []byte(group), Reset: &Reset{
			ID: a.str("id", "a"), To: positions(a.vals("to")), Force: a.HasArg("force"), Timeout: 30 * time.Second,
			Skip: a.HasArg("lowest"), Lowest: kafka.Offset(a.num("lowest", 0)),
			Highest: kafka.Offset(a.num("highest", 0)), AwaitSessions: a.HasArg("sessions"),
		}})
	case "lowered": // to=(t-0@5)
		s.lower(group, positions(a.vals("to")))
	case "timeline": // prints the timeline's entries, until the next restart
		s.m.announce = func(_, what string) { fmt.Fprintf(&s.out, "timeline: %s\n", what) }
	case "last-moves":
		for _, lm := range s.m.lastMovesOf(group) {
			fmt.Fprintf(&s.out, "%s from=%d to=%d skip=%v sequel=%s dropped=%d\n", printPartition(lm.Partition),
				lm.From, lm.To, lm.Skip, [...]string{"none", "continued", "jumped"}[lm.Sequel], lm.Dropped)
		}
	case "txn-commit": // like commit, in the transaction of producer 1
		s.do(func(tx *coordinator.Tx) {
			r := &TxnCommit{Commit: *commitRequest(a, group), Producer: kafka.Producer{ID: 1}}
			done, err := s.m.TxnCommit(tx, r)
			if r.check = done.Check; r.check != nil {
				done, err = s.m.TxnCommit(tx, r)
			}
			s.codes(done.Codes, err)
		})
	case "txn-end":
		end := record.EndTransaction{Type: record.ControlCommit}
		if a.HasArg("abort") {
			end.Type = record.ControlAbort
		}
		s.do(func(tx *coordinator.Tx) { s.result(s.m.EndTransaction(tx, kafka.Producer{ID: 1}, end, false)) })
	default:
		return false
	}
	return true
}

func (s *script) lower(group string, to []Position) {
	s.do(func(tx *coordinator.Tx) {
		for _, p := range to {
			s.m.writeReset(tx, group, string(p.Partition.Topic[:1]), p)
		}
		s.m.lowered(tx, group, lists.Map(to, func(p Position) kafka.TopicPartition { return p.Partition }), "lowered")
	})
}

// positions parses t-0@5. The ID of a topic is its name, one letter.
func positions(texts []string) []Position {
	return lists.Map(texts, func(text string) Position {
		var p Position
		_, err := fmt.Sscanf(text, "%c-%d@%d", &p.Partition.Topic[0], &p.Partition.Partition, &p.Offset)
		if err != nil {
			panic(err)
		}
		return p
	})
}

func printPartition(tp kafka.TopicPartition) string {
	return fmt.Sprintf("%c-%d", tp.Topic[0], tp.Partition)
}

func printPosition(p Position) string {
	return printPartition(p.Partition) + "@" + strconv.Itoa(int(p.Offset))
}

func printHolder(h Holder) string { return fmt.Sprint(h.ID, lists.Map(h.Partitions, printPartition)) }

func (o Outcome) String() string {
	return [...]string{"waits", "done", "past", "earlier", "held", "transaction", "refused"}[o]
}

func (s *script) operate(op *Operation) {
	s.do(func(tx *coordinator.Tx) {
		status, err := s.m.Operate(tx, op)
		switch r := status.Reset; {
		case err != nil:
			s.result(err)
		case r != nil:
			fmt.Fprintf(&s.out, "%v before=%v holders=%v fenced=%v %q\n", r.Outcome, lists.Map(r.Before, printPosition),
				lists.Map(r.Holders, printHolder), lists.Map(r.Fenced, printHolder), r.Reason)
		case op.ResetID != "":
			s.out.WriteString("unknown reset\n")
		default:
			fmt.Fprintf(&s.out, "members=%d uncommitted=%v holders=%v unfit=%q\n", status.Members,
				lists.Map(status.Uncommitted, printPartition), lists.Map(status.Holders, printHolder), status.Unfit)
		}
	})
}

// printWithholding formats the record of a withholding, which it replays for that.
func printWithholding(rec coordinator.Record) string {
	var m Machine
	if err := m.replayWithholding(coordinator.Replayed{Record: rec}); err != nil {
		return err.Error()
	}
	words := []string{"withholding tombstone"}
	for _, w := range m.withheld {
		words = []string{fmt.Sprintf("withholding paused=%v settled=%v oldest=%d", w.paused, w.settled, w.oldest)}
		if w.reset != nil {
			words = append(words, fmt.Sprintf("reset=%s:%v", w.reset.ID, w.reset.state.Outcome))
		}
		for _, tp := range sortedPartitions(w.moved) {
			words = append(words, fmt.Sprintf("moved=%s:since-%d", printPartition(tp), w.moved[tp].since))
		}
		for _, tp := range sortedPartitions(w.lastMoves) {
			words = append(words, "last="+printPosition(Position{tp, w.lastMoves[tp].To}))
		}
		for _, id := range slices.Sorted(maps.Keys(w.late)) {
			words = append(words, "late="+printHolder(Holder{ID: id, Partitions: w.late[id]}))
		}
		for _, tp := range sortedPartitions(w.starts) {
			words = append(words, "start="+printPosition(Position{tp, w.starts[tp]}))
		}
	}
	return strings.Join(words, " ")
}

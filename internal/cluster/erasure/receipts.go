package erasure

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
)

// Nodes answer at different moments, and copy records from each other. Suppose that node 1 answers
// that it is clean, is then repaired from node 2, and that node 2 erases its copy and answers too.
// Both answers were true, but node 1 has the records.
//
// So all nodes are asked twice, and a place is done only if each was clean both times, with the
// same Finding.Version. Then all of them were clean at the moment between the two rounds, and from
// then on nobody has anything to pass on. The layout (metadata.Image.ErasureLayout) must be the
// same throughout, which the controller checks once more when it commits the result.

const (
	// checkInterval is the pause between two checks while an erasure makes progress. Once nothing
	// has changed for a while, it grows to a twentieth of that time, and at most checkIntervalMax.
	checkInterval    = time.Second
	checkIntervalMax = 15 * time.Second
	// callTimeout limits a question to a node, and a commit.
	callTimeout = 30 * time.Second
	// reasonsMax is the number of different reasons that a place lists.
	reasonsMax = 3
)

// Options configure Receipts.
type Options struct {
	Node     kafka.BrokerID
	Metadata metadata.Store
	Peers    peer.Endpoint // nil on a node without peers
	Clock    clock.Clock
	Logger   *slog.Logger
	// Checks has this node's checks for each of metadata.ErasurePlaces.
	Checks map[string][]Check
}

// Receipts completes the pending erasures.
type Receipts struct {
	o         Options
	answering clock.Slot
}

// NewReceipts returns a service that answers other nodes at once.
func NewReceipts(o Options) *Receipts {
	r := &Receipts{o: o}
	if o.Peers != nil {
		checkRPC.Handle(o.Peers, func(ctx context.Context, _ peer.Identity, q *question) (*answer, error) {
			return r.answer(ctx, q)
		})
	}
	return r
}

// Run checks the pending erasures whenever this node is the controller, until ctx ends.
func (r *Receipts) Run(ctx context.Context) {
	pending := func(img *metadata.Image) bool { return img.PendingErasureCount() > 0 && img.Follows() == "" }
	var changed, checked time.Time
	var last []*metadata.Erasure
	for await(ctx, r.o.Metadata, pending) && clock.Sleep(ctx, r.o.Clock, checkInterval) {
		now, img := r.o.Clock.Now(), r.o.Metadata.Image()
		if receipts := slices.Collect(img.PendingErasures()); !slices.Equal(receipts, last) {
			changed, last = now, receipts
		}
		due := now.Sub(checked).Abs() >= min(now.Sub(changed)/20, checkIntervalMax)
		if due && pending(img) && r.o.Metadata.Controller() == r.o.Node {
			r.check(ctx, img)
			checked = r.o.Clock.Now()
		}
	}
}

// await returns true once the newest image meets a condition, and false if ctx ends first.
func await(ctx context.Context, store metadata.Store, met func(*metadata.Image) bool) bool {
	img := store.Image()
	if met(img) {
		return ctx.Err() == nil
	}
	cursor := store.Subscribe(img.Offset())
	defer cursor.Close()
	for !met(store.Image()) {
		if _, err := cursor.Next(ctx); err != nil {
			return false
		}
	}
	return true
}

// check asks all nodes twice, and commits what has changed.
func (r *Receipts) check(ctx context.Context, img *metadata.Image) {
	first := r.ask(ctx, img)
	second := r.ask(ctx, img)
	for e := range img.PendingErasures() {
		progress := judge(img, e, first, second)
		// The newest image has this round's results, so a chain of erasures completes in one round.
		waitForEarlier(r.o.Metadata.Image(), e, progress.Waiting)
		if !changes(e, progress) {
			continue
		}
		ctx, cancel := context.WithTimeout(ctx, callTimeout)
		err := r.o.Metadata.ChangeErasures(ctx, metadata.ChangeErasures{Progress: progress}, false)
		cancel()
		if errors.Is(err, kafka.ErrInvalidUpdateVersion) { // the next check has the new layout
			continue
		}
		if err != nil {
			r.o.Logger.Debug("cannot record the progress of an erasure; retrying", "erasure", e.ID, "error", err)
			return
		}
		if now := r.o.Metadata.Image().Erasure(e.ID); now != nil && now.Complete() {
			r.o.Logger.Info("an erasure is complete", "erasure", e.ID, "records", e.Records())
		}
	}
}

// reply is a node's answer, or why there is none.
type reply struct {
	node   kafka.BrokerID
	answer *answer
	silent string
}

// ask asks each registered node, whether it has replicas or not: the WAL and the caches of a former
// replica have copies too.
func (r *Receipts) ask(ctx context.Context, img *metadata.Image) []reply {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	replies := make([]reply, img.BrokerCount())
	var asking sync.WaitGroup
	for i, b := range slices.Collect(img.Brokers()) {
		asking.Go(func() { replies[i] = r.askNode(ctx, b, &question{Offset: img.Offset()}) })
	}
	asking.Wait()
	return replies
}

func (r *Receipts) askNode(ctx context.Context, b *metadata.Broker, q *question) reply {
	var a *answer
	err := errors.ErrUnsupported
	switch {
	case b.Fenced:
		return reply{node: b.ID, silent: fmt.Sprintf("node %d is down", b.ID)}
	case b.ID == r.o.Node:
		a, err = r.answer(ctx, q)
	case r.o.Peers != nil:
		a, err = checkRPC.Call(ctx, r.o.Peers, b.ID, q)
	}
	if err != nil {
		r.o.Logger.Debug("cannot ask a node about erasures", "node", b.ID, "error", err)
		return reply{node: b.ID, silent: fmt.Sprintf("node %d does not answer", b.ID)}
	}
	return reply{node: b.ID, answer: a}
}

// finding returns what a reply says about a place. An answer under another layout proves nothing.
func (r *reply) finding(id metadata.ErasureID, layout uint64, place string) Finding {
	if r.answer == nil {
		return Finding{Waiting: r.silent}
	}
	report, known := r.answer.Erasures[id]
	if !known || report.Layout != layout {
		return Finding{Waiting: changing}
	}
	f, checked := report.Places[place]
	if !checked {
		f.Waiting = fmt.Sprintf("the release on node %d cannot check this place", r.node)
	}
	return f
}

// changing is the reason if only a change during the check keeps a place from being done.
const changing = "nodes or logs have changed during the check"

// judge combines two rounds of replies, which are in the same order.
func judge(img *metadata.Image, e *metadata.Erasure, first, second []reply) *metadata.ErasureProgress {
	progress := &metadata.ErasureProgress{ID: e.ID, Layout: img.ErasureLayout(e), Waiting: map[string]string{}}
	for _, place := range metadata.ErasurePlaces {
		var reasons []string
		for i := range second {
			before := first[i].finding(e.ID, progress.Layout, place)
			now := second[i].finding(e.ID, progress.Layout, place)
			progress.Notes = metadata.WithNotes(progress.Notes, now.Notes...)
			switch {
			case now.Waiting != "":
				reasons = metadata.WithNotes(reasons, now.Waiting)
			case before.Waiting != "":
				reasons = metadata.WithNotes(reasons, before.Waiting)
			case before.Version != now.Version:
				reasons = metadata.WithNotes(reasons, changing)
			}
		}
		if more := len(reasons) - reasonsMax; more > 0 {
			reasons = append(reasons[:reasonsMax], fmt.Sprintf("and %d more", more))
		}
		progress.Waiting[place] = strings.Join(reasons, "; ")
	}
	return progress
}

// changes reports whether a commit of progress would change a receipt.
func changes(e *metadata.Erasure, progress *metadata.ErasureProgress) bool {
	if len(metadata.WithNotes(e.Notes, progress.Notes...)) > len(e.Notes) {
		return true
	}
	waits := false
	for _, place := range e.Places {
		if place.Waiting != progress.Waiting[place.Name] {
			return true
		}
		waits = waits || place.Waiting != ""
	}
	return !waits
}

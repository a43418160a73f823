package survivors

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/base/service"
	"chronik/internal/base/vfs"
	"chronik/internal/cluster/controller"
	"chronik/internal/cluster/peer"
	"chronik/internal/remote/bucket"
	"chronik/internal/storage/store"
)

// Request is what the operator asks for.
type Request struct {
	// Survivors maps the IDs of all survivors to the addresses of their cluster ports, which may be
	// empty if they have not changed. Without any, this node is the only survivor.
	Survivors map[kafka.BrokerID]string
	DryRun    bool
	// WithoutBucket neither reads nor claims the bucket.
	WithoutBucket bool
	// DiscardBackup allows a recovery although the backup has more than the survivors.
	DiscardBackup bool
	// Confirm shows the plan before the first change. An error ends the recovery.
	Confirm func(*Report) error
	// Waiting tells the operator what the command waits for.
	Waiting func(what string)
}

// Node is a stopped node whose data directory is open.
type Node struct {
	Config   *config.Config
	FS       vfs.FS
	Clock    clock.Clock
	Store    *store.Store
	Metadata controller.Options
	// Peers is not running yet. It names no cluster, so that nodes of every lineage answer it.
	Peers  *peer.Node
	Bucket bucket.Bucket // nil without one
}

// recovery is one run of Recover.
type recovery struct {
	Node
	Request
	id  kafka.BrokerID
	ids []kafka.BrokerID // of all survivors, sorted

	disk  clock.Slot    // held while the data directory is surveyed or changed
	ended chan *outcome // receives the leader's last message
}

// Recover takes part in the recovery of the node's cluster, and returns its report. Some errors
// come with the report of the plan that was refused.
func Recover(ctx context.Context, n Node, req Request) (*Report, error) {
	r := &recovery{Node: n, Request: req, id: n.Peers.Self().Broker, ended: make(chan *outcome, 1)}
	r.ids = slices.Sorted(maps.Keys(req.Survivors))
	if len(r.ids) == 0 {
		r.ids = []kafka.BrokerID{r.id}
	}
	if !slices.Contains(r.ids, r.id) {
		return nil, fmt.Errorf("this is node %d, which --survivors does not name: list all survivors", r.id)
	}
	own, err := r.survey(ctx)
	if err != nil {
		return nil, err
	}
	r.serve()
	defer service.Start(ctx, n.Peers.Run)()
	if r.id != r.ids[0] {
		return r.follow(ctx)
	}
	report, err := r.lead(ctx, own)
	r.end(ctx, own, report, err)
	return report, err
}

func (r *recovery) lead(ctx context.Context, own *survey) (*Report, error) {
	all, err := r.gather(ctx, own)
	if err != nil {
		return nil, err
	}
	d, err := all.interrupted()
	if err != nil {
		return nil, err
	}
	if d != nil {
		return r.resume(ctx, all, d)
	}
	voting := lists.Filter(all, func(s *survey) bool { return !s.Abstains })
	if all.newest().Quorums.MetBy(lists.Map(voting, func(s *survey) [16]byte { return s.Directory })) {
		return r.needless(own)
	}
	if d, err = r.plan(ctx, all, false); err != nil {
		return nil, err
	}
	if err := r.checkBackup(d.Report); err != nil || r.DryRun {
		return d.Report, err
	}
	if err := r.Confirm(d.Report); err != nil {
		return nil, err
	}
	// Check everything again: the question may have been open for hours.
	confirmed := d.Report
	if all, err = r.gather(ctx, own); err != nil {
		return nil, err
	}
	if d, err = r.plan(ctx, all, true); err != nil {
		return nil, err
	}
	same := slices.Equal(d.Report.Partitions, confirmed.Partitions) && slices.Equal(d.Report.BackupOffsets, confirmed.BackupOffsets)
	if !same || d.Report.Metadata != confirmed.Metadata {
		return nil, errors.New("the bucket or a survivor has changed since the plan was shown; nothing was changed: run the command again")
	}
	return r.carryOut(ctx, all, d)
}

// needless ends a run on survivors that can elect a controller.
func (r *recovery) needless(own *survey) (*Report, error) {
	if own.Identity.Recoveries() == 0 {
		return nil, errors.New("there is nothing to recover: the survivors are a majority of the voters; " +
			"start them, and remove lost nodes with `chronik cluster remove --lost`")
	}
	return &Report{State: Unchanged, Cluster: own.Identity.Cluster(), Survivors: r.ids}, nil
}

// resume completes a recovery that the operator has confirmed in an earlier run.
func (r *recovery) resume(ctx context.Context, all surveys, d *decision) (*Report, error) {
	d.Report.Notes = append(d.Report.Notes, "this is the plan of an earlier run, which was confirmed and then interrupted")
	if _, err := r.probe(ctx, d.Parent, all.images()); err != nil {
		return nil, err
	}
	if r.DryRun {
		return d.Report, nil
	}
	report, err := r.carryOut(ctx, all, d)
	if err != nil || slices.Equal(report.Survivors, r.ids) {
		return report, err
	}
	// Some survivors of that run are not named any more. Giving them up is another recovery.
	own, err := r.survey(ctx)
	if err != nil {
		return nil, err
	}
	return r.lead(ctx, own)
}

// carryOut stores a decision on all survivors.
func (r *recovery) carryOut(ctx context.Context, all surveys, d *decision) (*Report, error) {
	const advice = "the recovery is not complete: run the command again on all survivors"
	if err := r.install(ctx, d); err != nil {
		return nil, fmt.Errorf("%w; %s", err, advice)
	}
	for _, s := range all[1:] {
		if _, _, err := installRPC.CallAddress(ctx, r.Peers, r.address(all[0], s.Node), d); err != nil {
			return nil, fmt.Errorf("node %d: %w; %s", s.Node, err, advice)
		}
	}
	d.Report.State = Recovered
	if !slices.Equal(d.Report.Survivors, r.ids) { // the others may still need the decision
		return d.Report, nil
	}
	return d.Report, r.forgetDecision()
}

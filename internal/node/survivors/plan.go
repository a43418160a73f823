package survivors

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/controller/decide"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/txn"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/ownership"
	"chronik/internal/remote/restore"
)

// verifyTimeout limits the test of the bucket, whose requests are repeated while it is unreachable.
const verifyTimeout = 30 * time.Second

var errNoBucket = errors.New("the cluster uses a bucket, but this node's settings name none")

// plan makes all checks, and decides on the recovered cluster. Only a final decision can be stored:
// for that, plan writes the manifests of uploads that no metadata name.
func (r *recovery) plan(ctx context.Context, all surveys, final bool) (*decision, error) {
	newest := all.newest()
	report := &Report{
		State: Planned, Cluster: newest.Identity.Cluster(), Survivors: r.ids,
		Metadata: fmt.Sprintf("node %d", newest.Node), Level: newest.Release.Highest,
	}
	began := r.Clock.Now()
	remains, err := r.readBucket(ctx, all, final)
	if err != nil {
		return nil, fmt.Errorf("%w (--without-bucket recovers without the bucket, and does not fence the lost nodes from it)", err)
	}
	if remains.Backup != 0 {
		report.Metadata = fmt.Sprintf("backup %d in the bucket", remains.Backup)
	}
	if report.Lost, err = r.probe(ctx, newest.Identity, append(all.images(), remains.Image)); err != nil {
		return nil, err
	}
	settings, _ := r.Config.WithDynamic(remains.Image.Config(metadata.Resource{Type: metadata.BrokerResource}), nil) // without invalid ones
	// The bucket also shows a majority that is only cut off from the survivors.
	if left := remains.Reported.Add(2 * settings.BackupInterval).Sub(began); left > 0 {
		return nil, fmt.Errorf("other nodes wrote to the bucket at %s, and may still be running: if they are gone, try again in %v",
			remains.Reported.UTC().Format(time.RFC3339), left.Truncate(time.Second)+time.Second)
	}
	d := &decision{Version: decisionVersion, Parent: newest.Identity, Report: report, Offsets: map[kafka.BrokerID]metadata.Offset{}}
	cmd := decide.Recovery{Lineage: d.Parent.Next(kafka.NewUUID()), Level: report.Level, Time: r.Clock.Now()}
	for _, s := range all {
		d.Term = max(d.Term, s.Term+1)
		d.Offsets[s.Node] = s.Image.Offset()
		cmd.Survivors = append(cmd.Survivors, &metadata.Broker{
			ID: s.Node, Directory: s.Directory, Rack: s.Rack, ClusterAddress: s.Address, Release: s.Release, Fenced: true,
		})
	}
	d.Seize = remains.Claim != 0
	if d.Seize {
		cmd.Claim = &metadata.Claim{ID: kafka.NewUUID(), Number: remains.Claim}
	}
	cmd.Holders = chooser{all: all, remains: remains, settings: settings}.choose(d)
	cmd.GivenUp = lists.Set(lists.Map(report.Lost, func(n LostNode) string { return n.Address }))
	report.BackupOffsets = backupOffsets(remains, report.Partitions)
	report.Notes = slices.Concat(remains.Notes, all.damageNotes(remains.Image), r.notes(remains.Image, d))
	d.Image.Image, err = decide.Recover(remains.Image, cmd)
	return d, err
}

// readBucket returns what the bucket adds to the surveys. Remains.Claim is 0 if the recovery leaves
// the bucket alone.
func (r *recovery) readBucket(ctx context.Context, all surveys, final bool) (*restore.Remains, error) {
	img := all.newest().Image.Image
	unused := r.Bucket == nil && len(img.Claims()) == 0 && ownership.UsesBucket(img) == ""
	if unused || r.WithoutBucket || img.Follows() != "" { // a standby does not own its directory
		return &restore.Remains{Image: img}, nil
	}
	if r.Bucket == nil {
		return nil, errNoBucket
	}
	limited, cancel := context.WithTimeout(ctx, verifyTimeout)
	defer cancel()
	if err := bucket.Verify(limited, r.Bucket); err != nil {
		return nil, fmt.Errorf("the bucket cannot be used: %w", err)
	}
	return restore.Survivors{
		Bucket: r.Bucket, Nodes: r.ids, Newest: img, Committed: all[0].committed,
	}.Read(ctx, final)
}

// checkBackup refuses a plan that destroys the last copy of records or offsets: the recovered
// cluster replaces the backup by its own logs and groups.
func (r *recovery) checkBackup(report *Report) error {
	var lost []string
	if ahead := lists.Filter(report.Partitions, func(p Partition) bool { return p.BackupEnd > p.End }); len(ahead) > 0 {
		names := lists.Map(ahead, func(p Partition) string { return fmt.Sprintf("%s/%d", p.Topic, p.Partition) })
		lost = append(lost, fmt.Sprintf("records of %s that no survivor has", human.List(names, 5)))
	}
	if groups := lists.Set(lists.Map(report.BackupOffsets, func(o GroupOffset) string { return o.Group })); len(groups) > 0 {
		lost = append(lost, fmt.Sprintf("offsets of the %s %s that the survivors may lack", human.Plural(len(groups), "group"), human.List(groups, 5)))
	}
	if len(lost) == 0 || r.DiscardBackup {
		return nil
	}
	return fmt.Errorf("the backup in the bucket has %s, and a recovery would delete them: "+
		"run `chronik restore` on empty nodes instead, or give them up with --discard-backup", strings.Join(lost, ", and "))
}

// notes returns the consequences of a plan that the list of partitions does not show.
func (r *recovery) notes(img *metadata.Image, d *decision) (notes []string) {
	report := d.Report
	loses := map[string]bool{}
	open := false
	for _, p := range report.Partitions {
		loses[p.Topic] = loses[p.Topic] || !p.Whole()
		open = open || p.OpenTransactions
	}
	note := func(due bool, text string) {
		if due {
			notes = append(notes, text)
		}
	}
	notes = append(notes, "survivors cannot tell whether they were down or cut off before the other nodes failed; if so, "+
		"everything since is lost: acks=all records, committed offsets, transactions, schemas, "+
		"and changes of topics, users and ACLs")
	note(img.Level() < report.Level, fmt.Sprintf("the cluster level rises from %d to %d, so all nodes need this release", img.Level(), report.Level))
	note(r.WithoutBucket, "the lost nodes can write to the bucket until this cluster has claimed it; "+
		"if `chronik cluster status` reports that it is fenced, run `chronik tier claim`")
	note(!d.Seize, "if a lost node still has its data, name it in --survivors; recovered separately, it becomes a second cluster with this ID")
	note(loses[kafka.OffsetsTopic], "groups may lose committed offsets")
	note(len(report.BackupOffsets) > 0, "to keep the offsets from the backup, stop these groups' consumers before you start the nodes, "+
		"and then set the offsets with `chronik group reset-offsets`")
	note(img.Topic(kafka.TransactionStateTopic) != nil, txn.StrandedNote)
	note(img.Topic(kafka.TransactionStateTopic) != nil, "librdkafka and Java before 4.0 can get that error for a commit that took effect, "+
		"and duplicate its records if they resend them; the nodes log a warning with each such transactional.id")
	note(loses[metadata.SchemasTopic], "schemas may be lost unless the bucket has them")
	note(loses[kafka.TransactionStateTopic], "transactions may be committed in only some of their partitions, "+
		"and any client may be told to send such a transaction again, without a warning")
	note(open, "open transactions are aborted; if one still blocks consumers, run `chronik txn find-hanging`")
	return notes
}

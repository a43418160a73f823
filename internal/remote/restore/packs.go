package restore

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/backup"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
	"chronik/internal/remote/history"
	"chronik/internal/remote/ownership"
)

// WrongMax is the number of corrupt reads after which an object counts as damaged. A single read
// may have been corrupted in transit.
const WrongMax = 3

// ErrOutdated means that the bucket has changed since it was listed. The caller lists it again.
var ErrOutdated = errors.New("the listing of the bucket is outdated")

// PackListing is a listing of a cluster's packs (format.Pack) and cuts (backup.Cut).
type PackListing struct {
	Packs []format.PackObject // in the order of their times
	cuts  []cutObject         // in the order of their numbers

	unreadable map[string]bool // by key; see findUnreadable
}

type cutObject struct {
	key    string
	number int64
}

// ListPublished lists a cluster's packs and cuts.
func ListPublished(ctx context.Context, b bucket.Bucket, directory, cluster string) (*PackListing, error) {
	all := &PackListing{}
	for o, err := range b.List(ctx, format.PacksPrefix(directory, cluster), "") {
		if err != nil {
			return nil, err
		}
		if p, ok := format.ParsePackKey(o.Key); ok {
			p.Size = o.Size
			all.Packs = append(all.Packs, p)
		} else if _, number, ok := backup.ParseCutKey(directory, o.Key); ok {
			all.cuts = append(all.cuts, cutObject{o.Key, number})
		}
	}
	slices.SortStableFunc(all.Packs, func(a, b format.PackObject) int { return cmp.Compare(a.Time, b.Time) })
	return all, nil
}

// PacksStay is the minimum time for which packs (format.Pack) stay in the bucket.
const PacksStay = 10 * time.Minute

// NewestCut returns the newest cut whose packs have all arrived, or known if there is no newer such
// cut. known may be nil. damaged lists the keys of newer cuts that cannot be read.
func (p *PackListing) NewestCut(ctx context.Context, b bucket.Bucket, known *backup.Cut, now time.Time) (c *backup.Cut, damaged []string, err error) {
	newest := p.newest()
	for _, o := range slices.Backward(p.cuts) {
		if known != nil && o.number <= known.Number {
			break
		}
		c = nil
		for try := 0; try < WrongMax && c == nil && err == nil; try++ {
			c, err = backup.ReadCut(ctx, b, o.key)
		}
		switch {
		case errors.Is(err, bucket.ErrNotFound): // the cut was deleted, because there are many newer ones
			return nil, nil, ErrOutdated
		case err != nil:
			return nil, nil, err
		case c == nil:
			damaged = append(damaged, o.key)
		case arrived(c, newest, now):
			return c, damaged, nil
		}
	}
	return known, damaged, nil
}

// newest returns the time of each node's newest readable pack.
func (p *PackListing) newest() map[kafka.BrokerID]int64 {
	newest := map[kafka.BrokerID]int64{}
	for _, o := range p.Packs {
		if p.unreadable[o.Key] {
			o.Time = newest[o.Node]
		}
		newest[o.Node] = o.Time
	}
	return newest
}

// arrived reports whether the packs that a cut needs are in the bucket, given the time of each
// node's newest pack. An old pack of a node that has no packs at all counts as arrived: it was
// deleted after its records had reached the tiers.
func arrived(c *backup.Cut, newest map[kafka.BrokerID]int64, now time.Time) bool {
	for node, needed := range c.Packs {
		if have, ok := newest[node]; have < needed && (ok || now.Sub(time.UnixMilli(needed)) < PacksStay) {
			return false
		}
	}
	return true
}

// Writer is a node of a certain cluster.
type Writer struct {
	Cluster string
	Node    kafka.BrokerID
}

// WriterOf returns the node that has written a pack.
func WriterOf(o format.PackObject) Writer { return Writer{o.Cluster, o.Node} }

// published returns what each node's newest pack says.
func (f *FinalPacks) published(ctx context.Context, b bucket.Bucket) (history.Packs, error) {
	read := map[Writer]bool{}
	published := history.Packs{}
	for _, o := range slices.Backward(f.AllObjects()) {
		if read[WriterOf(o)] {
			continue
		}
		pack, err := format.OpenPack(bucket.NewReader(ctx, b, o.Key), o.Size)
		switch {
		case errors.Is(err, bucket.ErrNotFound), err != nil && !bucket.IsError(err): // deleted or damaged: use the previous pack
			continue
		case err != nil:
			return nil, err
		}
		read[WriterOf(o)] = true
		f.Limit(pack)
		published.AddNewest(pack, func(*format.PackEntry) bool { return true }) // only a survey checks entries
	}
	return published, nil
}

// FinalPacks lists the packs (format.Pack) and the cut (backup.Cut) that a promotion uses. The
// controller's node stores the list in the bucket once, and all nodes read it from there.
//
// The replaced cluster may keep publishing until it notices the takeover. If each node listed the
// packs itself, node 1 might see cut 41 and abort a transaction, while node 2 sees cut 42 a second
// later and commits it in another partition.
type FinalPacks struct {
	Version int         `json:"version"`
	Packs   []finalPack `json:"packs"` // in the order of their times
	// Inherited is set if the replaced cluster had itself taken these packs over from an earlier
	// owner.
	Inherited *inherited `json:"inherited,omitempty"`
	// Owners are earlier owners with records that Packs lack (earlier.go). Release 0.18 listed them
	// as Earlier, and reads these partitions only from there.
	Owners  []*Earlier `json:"owners,omitempty"`
	Earlier []*Earlier `json:"earlier,omitempty"`
	// Known has what the backup and the reports say about the partitions' histories.
	Known []knownLog `json:"known,omitempty"`
	// NeedsCut is true if only Cut has decided the transactions, and not their times.
	NeedsCut bool `json:"needsCut,omitempty"`
	// Cut selects which transactions to commit, among those whose markers carry a record.Decision;
	// nil selects none. Damaged lists the keys of newer cuts that could not be read.
	Cut     *backup.Cut `json:"cut,omitempty"`
	Damaged []string    `json:"damaged,omitempty"`
	// Beyond are the topics whose segment objects have commits that Cut lacks (beyond_cut.go).
	Beyond []string `json:"beyond,omitempty"`

	listing *PackListing                           // the packs without Inherited; kept until the list is written
	facts   map[kafka.TopicPartition]history.Facts // see Facts
}

type finalPack struct {
	Key  string `json:"key"`
	Size int64  `json:"size"`
}

// inherited describes the packs (format.Pack) of the cluster that owned the directory before the
// replaced one.
type inherited struct {
	// Transactions is the hexadecimal topic ID of that owner's __transaction_state.
	Transactions string `json:"transactions"`
	// Ends are the offsets at which the replaced cluster began to write its own records; nil if it
	// took over all records in the packs.
	Ends []backup.Log `json:"ends"`
}

const (
	finalVersion  = 1
	finalBytesMax = 256 << 20
)

// ErrNotListed means that the controller's node has not chosen the packs for the promotion yet; see
// FinalPacks.
var ErrNotListed = errors.New("the controller's node has not listed the last packs of the replaced cluster yet")

// ChoosePacks stores the list of packs for the promotion (FinalPacks), unless that was done before.
// This cluster must already own the directory.
func (f *Follower) ChoosePacks(ctx context.Context, img *metadata.Image) error {
	b := f.chain.Bucket
	directory := img.Follows()
	key := FinalPacksKey(directory, img.ClusterID())
	if _, err := b.Stat(ctx, key); !errors.Is(err, bucket.ErrNotFound) {
		return err
	}
	own, err := ownership.Read(ctx, b, directory)
	if err != nil {
		return err
	}
	from := *f.from
	if err := from.readPacks(ctx, f.chain); err != nil {
		return err
	}
	final := from.final
	if err := final.chooseCut(ctx, b, own.Source, f.Cut, f.Clock.Now()); err != nil {
		return err
	}
	beyond, err := f.from.beyondCut(ctx, f.chain, img, final)
	if err != nil {
		return err
	}
	for _, id := range beyond {
		final.Beyond = append(final.Beyond, img.TopicByID(id.Topic).Name)
	}
	final.Beyond = slices.Compact(final.Beyond)
	content, err := json.Marshal(final)
	if err != nil {
		return err
	}
	return bucket.Ensure(ctx, b, key, content)
}

// chooseCut sets f.Cut and f.Damaged. Inherited packs already have their cut. known is a cut that a
// standby has read, or nil. It counts like those in the bucket, which may have lost it since.
func (f *FinalPacks) chooseCut(ctx context.Context, b bucket.Bucket, cluster string, known *backup.Cut, now time.Time) (err error) {
	if f.Inherited != nil || len(f.listing.cuts) == 0 && known == nil {
		return nil
	}
	if err := f.listing.findUnreadable(ctx, b); err != nil {
		return err
	}
	if !known.WrittenBy(cluster) || !arrived(known, f.listing.newest(), now) {
		known = nil
	}
	f.Cut, f.Damaged, err = f.listing.NewestCut(ctx, b, known, now)
	return err
}

// findUnreadable finds the damaged packs after each node's last intact one. No other pack shows
// which records they had, so a cut that needs them must not be used.
func (p *PackListing) findUnreadable(ctx context.Context, b bucket.Bucket) error {
	p.unreadable = map[string]bool{}
	intact := map[kafka.BrokerID]bool{}
	for _, o := range slices.Backward(p.Packs) {
		for try := 0; try < WrongMax && !intact[o.Node]; try++ {
			_, damaged, err := readIntact(ctx, b, o, func(kafka.TopicPartition) bool { return false })
			if err != nil && !errors.Is(err, bucket.ErrNotFound) { // a running cluster deletes packs without records
				return err
			}
			p.unreadable[o.Key] = damaged
			intact[o.Node] = !damaged
		}
	}
	return nil
}

// packsOf returns the packs with a cluster's newest records. If the cluster has
// neither published packs nor uploaded the records from its own promotion, these are its
// predecessor's packs.
func packsOf(ctx context.Context, b bucket.Bucket, directory, cluster string) (*FinalPacks, error) {
	all, err := ListPublished(ctx, b, directory, cluster)
	if err != nil {
		return nil, err
	}
	final := &FinalPacks{Version: finalVersion, Packs: []finalPack{}, listing: all}
	final.add(all.Packs)
	if len(all.Packs) == 0 && cluster != directory {
		if _, err := final.inherit(ctx, b, directory, cluster); err != nil {
			return nil, err
		}
	}
	return final, nil
}

func (f *FinalPacks) add(packs []format.PackObject) {
	for _, o := range packs {
		f.Packs = append(f.Packs, finalPack{o.Key, o.Size})
	}
}

// inherit adds the predecessor's packs that a cluster took over and still needs. If there are any,
// it sets f.Inherited, gives f the Cut and Owners of that promotion, and returns its result.
func (f *FinalPacks) inherit(ctx context.Context, b bucket.Bucket, directory, cluster string) (*Result, error) {
	result, unsaved, err := Takeover(ctx, b, directory, cluster)
	// Without Ends, a result that lists lost records does not show which records the cluster took
	// over.
	if err != nil || !unsaved || result.Ends == nil && len(result.Lost) > 0 {
		return nil, err
	}
	final, err := ReadFinal(ctx, b, directory, cluster)
	if errors.Is(err, ErrNotListed) || err == nil && len(final.Objects()) == 0 {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	used := map[string]bool{}
	for _, p := range final.Packs {
		used[p.Key] = true
	}
	packs, err := format.ListPacks(ctx, b, directory, final.Objects()[0].Cluster)
	if err != nil {
		return nil, err
	}
	from := cmp.Or(final.Inherited, &inherited{})
	if final.Inherited == nil {
		if e, err := ownership.NewChain(b, directory).Entry(ctx, result.Backup); err == nil {
			from.Transactions = e.Transactions
		} else if !errors.Is(err, bucket.ErrNotFound) { // the backup may have been deleted
			return nil, err
		}
	}
	from.Ends, f.Inherited, f.Cut = result.Ends, from, final.Cut
	f.NeedsCut = final.NeedsCut
	f.Owners = narrow(final.Owners, takenLogs(result.Ends))
	f.add(slices.DeleteFunc(packs, func(o format.PackObject) bool { return !used[o.Key] }))
	return result, nil
}

// ReadFinal returns the packs that ChoosePacks has listed.
func ReadFinal(ctx context.Context, b bucket.Bucket, directory, cluster string) (*FinalPacks, error) {
	key := FinalPacksKey(directory, cluster)
	content, err := bucket.ReadAll(ctx, b, key, finalBytesMax)
	if errors.Is(err, bucket.ErrNotFound) {
		return nil, ErrNotListed
	}
	if err != nil {
		return nil, err
	}
	final := &FinalPacks{}
	if err = json.Unmarshal(content, final); err == nil && final.Version != finalVersion {
		err = fmt.Errorf("format version %d is not supported; this release reads version %d", final.Version, finalVersion)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", key, err)
	}
	final.Owners = append(final.Earlier, final.Owners...)
	final.index()
	return final, nil
}

// Objects returns f.Packs in the order of their times.
func (f *FinalPacks) Objects() []format.PackObject { return objectsOf(f.Packs) }

func objectsOf(listed []finalPack) []format.PackObject {
	packs := make([]format.PackObject, 0, len(listed))
	for _, p := range listed {
		if o, ok := format.ParsePackKey(p.Key); ok {
			o.Size = p.Size
			packs = append(packs, o)
		}
	}
	return packs
}

// LogEnds returns the end of each log.
func LogEnds(logs []backup.Log) map[kafka.TopicPartition]kafka.Offset {
	ends := make(map[kafka.TopicPartition]kafka.Offset, len(logs))
	for _, l := range logs {
		ends[partitionOf(l)] = l.End
	}
	return ends
}

package standby

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/remote/backup"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
)

// finalPacks lists the packs and the cut that a promotion uses. The controller's node stores the
// list in the bucket once, and all nodes read it from there.
//
// The replaced cluster may keep publishing until it notices the takeover. If each node listed the
// packs itself, node 1 might see cut 41 and abort a transaction, while node 2 sees cut 42 a second
// later and commits it in another partition.
type finalPacks struct {
	Version int         `json:"version"`
	Packs   []finalPack `json:"packs"` // in the order of their times
	// Inherited is set if the replaced cluster had itself taken these packs over from an earlier
	// owner.
	Inherited *inherited `json:"inherited,omitempty"`
	// Cut selects the named transactions to commit; nil selects none. Damaged lists the keys of
	// newer cuts that could not be read.
	Cut     *backup.Cut `json:"cut,omitempty"`
	Damaged []string    `json:"damaged,omitempty"`

	listing *published // without Inherited, until the list is written
}

type finalPack struct {
	Key  string `json:"key"`
	Size int64  `json:"size"`
}

// inherited describes the packs of an earlier owner of the directory.
type inherited struct {
	// Transactions is the hexadecimal topic ID of that owner's __transaction_state.
	Transactions string `json:"transactions"`
	// Ends are the offsets at which the replaced cluster began to write its own records; nil if it
	// took over all records in the packs.
	Ends []backup.Log `json:"ends"`
	ends map[place]kafka.Offset
}

const (
	finalVersion  = 1
	finalBytesMax = 256 << 20
)

// errNotListed means that the controller's node has not listed the final packs yet.
var errNotListed = errors.New("the controller's node has not listed the last packs of the replaced cluster yet")

// choosePacks lists the final packs, unless that was done before. This cluster owns the directory.
func (s *Service) choosePacks(ctx context.Context, directory, cluster string) error {
	key := backup.FinalPacksKey(directory, cluster)
	if _, err := s.o.Bucket.Stat(ctx, key); !errors.Is(err, bucket.ErrNotFound) {
		return err
	}
	own, err := backup.ReadOwnership(ctx, s.o.Bucket, directory)
	if err != nil {
		return err
	}
	final, err := packsOf(ctx, s.o.Bucket, directory, own.Source, s.o.Store.Image().Level() >= backup.SaveLevel)
	if err != nil {
		return err
	}
	if final.Inherited == nil {
		if final.Cut, final.Damaged, err = final.listing.newestCut(ctx, s.o.Bucket, nil, s.o.Clock.Now()); err != nil {
			return err
		}
	}
	content, err := json.Marshal(final)
	if err != nil {
		return err
	}
	return bucket.Ensure(ctx, s.o.Bucket, key, content)
}

// packsOf returns the packs with a cluster's newest records. If inherit is set, and the cluster has
// neither published packs nor uploaded the records from its own promotion, these are its
// predecessor's packs.
func packsOf(ctx context.Context, b bucket.Bucket, directory, cluster string, inherit bool) (*finalPacks, error) {
	all, err := listPublished(ctx, b, directory, cluster)
	if err != nil {
		return nil, err
	}
	packs, final := all.packs, &finalPacks{Version: finalVersion, Packs: []finalPack{}, listing: all}
	if len(packs) == 0 && inherit && cluster != directory {
		if packs, err = final.inherit(ctx, b, directory, cluster); err != nil {
			return nil, err
		}
	}
	for _, o := range packs {
		final.Packs = append(final.Packs, finalPack{o.Key, o.Size})
	}
	return final, nil
}

// inherit returns the predecessor's packs that a cluster took over and still needs. If there are
// any, it sets f.Inherited, and f.Cut to the cut of that promotion.
func (f *finalPacks) inherit(ctx context.Context, b bucket.Bucket, directory, cluster string) ([]format.PackObject, error) {
	result, unsaved, err := backup.Takeover(ctx, b, directory, cluster)
	// Without Ends, a result that lists lost records does not show which records the cluster took
	// over.
	if err != nil || !unsaved || result.Ends == nil && len(result.Lost) > 0 {
		return nil, err
	}
	final, err := readFinal(ctx, b, directory, cluster)
	if errors.Is(err, errNotListed) || err == nil && len(final.objects()) == 0 {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	used := map[string]bool{}
	for _, p := range final.Packs {
		used[p.Key] = true
	}
	packs, err := format.ListPacks(ctx, b, directory, final.objects()[0].Cluster)
	if err != nil {
		return nil, err
	}
	from := cmp.Or(final.Inherited, &inherited{})
	if final.Inherited == nil {
		if from.Transactions, err = backup.TransactionsOf(ctx, b, directory, result.Backup); err != nil {
			return nil, err
		}
	}
	from.Ends, f.Inherited, f.Cut = result.Ends, from, final.Cut
	return slices.DeleteFunc(packs, func(o format.PackObject) bool { return !used[o.Key] }), nil
}

// limit removes from a pack the records that the replaced cluster did not take: that cluster may
// have other records at these offsets. in may be nil.
func (in *inherited) limit(p *format.Pack) {
	if in == nil || in.Ends == nil {
		return
	}
	if in.ends == nil {
		in.ends = logEnds(in.Ends)
	}
	beyond := func(id kafka.TopicPartition, end kafka.Offset) bool {
		return id.Topic.Hex() != in.Transactions && end > in.ends[place{id.Topic.Hex(), id.Partition}]
	}
	p.Entries = slices.DeleteFunc(p.Entries, func(e format.PackEntry) bool { return beyond(e.Partition, e.End) })
	for i := range p.Ends {
		if e := &p.Ends[i]; beyond(e.Partition, e.End) {
			e.End = in.ends[place{e.Partition.Topic.Hex(), e.Partition.Partition}]
			e.Start = min(e.Start, e.End)
		}
	}
}

// readFinal returns the packs that choosePacks has listed.
func readFinal(ctx context.Context, b bucket.Bucket, directory, cluster string) (*finalPacks, error) {
	key := backup.FinalPacksKey(directory, cluster)
	content, err := bucket.ReadAll(ctx, b, key, finalBytesMax)
	if errors.Is(err, bucket.ErrNotFound) {
		return nil, errNotListed
	}
	if err != nil {
		return nil, err
	}
	final := &finalPacks{}
	if err = json.Unmarshal(content, final); err == nil && final.Version != finalVersion {
		err = fmt.Errorf("format version %d is not supported; this release reads version %d", final.Version, finalVersion)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", key, err)
	}
	return final, nil
}

func (f *finalPacks) objects() []format.PackObject {
	packs := make([]format.PackObject, 0, len(f.Packs))
	for _, p := range f.Packs {
		if o, ok := format.ParsePackKey(p.Key); ok {
			o.Size = p.Size
			packs = append(packs, o)
		}
	}
	return packs
}

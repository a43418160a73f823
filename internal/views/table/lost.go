package table

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/views/table/iceberg"
	"chronik/internal/views/table/schema"
)

// epochsProperty lists partition:offset:epoch for each partition at the last commit, such as
// 0:1200:7,1:1187:7.
const epochsProperty = "chronik.epochs"

// epochs are the partitions' leader epochs at the time when their records were read; nil if
// unknown.
//
// They reveal lost records. Suppose that the table ends at offset 1200 in epoch 7, and an unclean
// election or a restore cuts the log to 1100. New records soon fill 1100 to 1300. By offsets alone,
// the table would keep 100 records that the topic has lost, and miss 100 new ones. But epoch 7 now
// ends at 1100, below the table's offset, so the coordinator removes the rows from 1100 on and
// continues there.
type epochs map[int32]*kafka.LeaderEpoch

func (e epochs) encode(next map[int32]kafka.Offset) string {
	var all []string
	for _, p := range slices.Sorted(maps.Keys(e)) {
		if e[p] != nil {
			all = append(all, fmt.Sprintf("%d:%d:%d", p, next[p], *e[p]))
		}
	}
	return strings.Join(all, ",")
}

// decodeEpochs ignores an epoch whose offset differs from next. It is stale: an older release has
// committed without updating the epochs.
func decodeEpochs(text string, next map[int32]kafka.Offset) epochs {
	e := epochs{}
	for entry := range strings.SplitSeq(text, ",") {
		var p int32
		var offset kafka.Offset
		var epoch kafka.LeaderEpoch
		if n, _ := fmt.Sscanf(entry, "%d:%d:%d", &p, &offset, &epoch); n == 3 && next[p] == offset {
			e[p] = &epoch
		}
	}
	return e
}

// remove deletes the rows that the topic has lost. lost has the first lost offset of each
// partition, where the table then continues. The rows stay in a tagged snapshot, because there may
// be no other copy.
func (c *coordinator) remove(ctx context.Context, lost map[int32]kafka.Offset) error {
	m, err := c.table.Containing(ctx, func(f *iceberg.DataFile) bool {
		for p, end := range lost {
			first := iceberg.Bound(f.LowerBounds, schema.PartitionID, 0)
			last := iceberg.Bound(f.UpperBounds, schema.PartitionID, int64(p))
			highest := iceberg.Bound(f.UpperBounds, schema.OffsetID, int64(end))
			if int64(p) >= first && int64(p) <= last && highest >= int64(end) {
				return true
			}
		}
		return false
	})
	if err != nil {
		return err
	}
	next := maps.Clone(c.next)
	maps.Copy(next, lost)
	now := c.s.o.Clock.Now()
	change := iceberg.Change{Properties: c.progressProperties(next), Tag: lostTag(c.table.Meta.Refs, now), Now: now}
	if m == nil { // no data file has the lost offsets: the range had only aborted records
		c.next = next
		return nil
	}
	slot, err := c.s.building.takeLarge(ctx)
	if err != nil {
		return err
	}
	defer slot.free()
	files, err := c.combine(ctx, c.table, m.Small, c.table.Meta.Schema(), func(partition int32, offset int64) bool {
		end, ok := lost[partition]
		return ok && offset >= int64(end)
	})
	if err != nil {
		return err
	}
	rows := c.table.Meta.Total("total-records")
	t, err := c.table.Overwrite(ctx, m, files, change)
	if err != nil {
		return err
	}
	c.next = next
	if err := c.use(ctx, t); err != nil {
		return err
	}
	c.log.Warn("the topic has lost records; removed them from its table",
		"records", rows-t.Meta.Total("total-records"), "ends", encodeOffsets(lost), "tag", change.Tag)
	return nil
}

// lostTag returns a new name for the snapshot that has the lost records.
func lostTag(refs map[string]iceberg.Ref, now time.Time) string {
	tag := "lost-" + now.UTC().Format("20060102T150405")
	name := tag
	for n := 2; refs[name] != (iceberg.Ref{}); n++ {
		name = fmt.Sprint(tag, "-", n)
	}
	return name
}

// progress returns the offsets and leader epochs that are stored in a version of a table.
func progress(t *iceberg.Table) (map[int32]kafka.Offset, epochs, error) {
	next, err := decodeOffsets(t.Meta.Properties[offsetsProperty])
	if err != nil {
		return nil, nil, fmt.Errorf("property %s of %s: %w", offsetsProperty, t.MetadataLocation(), err)
	}
	return next, decodeEpochs(t.Meta.Properties[epochsProperty], next), nil
}

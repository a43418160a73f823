package retention

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"chronik/internal/base/config"
	"chronik/internal/base/human"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/http/api"
)

const (
	policyKey     = "cleanup.policy"
	tombstonesKey = "delete.retention.ms"
	minLagKey     = "min.compaction.lag.ms"
	maxLagKey     = "max.compaction.lag.ms"
	dirtyRatioKey = "min.cleanable.dirty.ratio"
)

// Keys are the topic keys that decide which records a topic keeps.
var Keys = []string{policyKey, "retention.ms", "retention.bytes", tombstonesKey, minLagKey, maxLagKey, dirtyRatioKey, metadata.RemoteStorageKey}

// Keeping has a topic's effective values of the retention settings in Keys. An inherited one also
// has its config.Source, under its key with sourceSuffix.
type Keeping map[string]string

const sourceSuffix = " source"

// Of returns the effective values that a topic would have with these topic and cluster settings.
// synonyms are the current synonyms of the topic's keys. cluster is nil if the cluster's settings
// do not change.
func Of(synonyms map[string][]config.Synonym, own, cluster map[string]string) Keeping {
	k := Keeping{}
	for _, key := range Keys {
		defaults := cluster
		if cluster == nil {
			defaults = map[string]string{}
			for _, s := range synonyms[key] {
				if s.Source == config.FromAllBrokers {
					defaults[s.Name] = s.Value
				}
			}
		}
		value, set := own[key]
		if !set {
			var source config.Source
			value, source = config.Inherited(config.TopicKey(key), synonyms[key], defaults)
			k[key+sourceSuffix] = fmt.Sprint(source)
		}
		k[key] = strings.TrimSpace(value)
	}
	return k
}

func (k Keeping) has(policy string) bool {
	return slices.Contains(config.SplitList(k[policyKey]), policy)
}

// limit returns a time or size; a negative one is no limit.
func (k Keeping) limit(key string) int64 {
	if n, err := strconv.ParseInt(k[key], 10, 64); err == nil && n >= 0 {
		return n
	}
	return math.MaxInt64
}

// Losses compares k with the new settings (after), and returns a sentence for each change that
// would delete records which k keeps.
func (k Keeping) Losses(after Keeping) (all []string) {
	switch {
	case !after.has("delete"):
	case k.has("delete"):
		all = k.lower(after, "which deletes older records", "retention.ms", "retention.bytes")
	case min(after.limit("retention.ms"), after.limit("retention.bytes")) < math.MaxInt64:
		all = append(all, k.goes(after, policyKey, "which deletes records beyond the retention"))
	}
	all = append(all, k.compactionLosses(after)...)
	if k.tiered() && !after.tiered() {
		all = append(all, k.goes(after, metadata.RemoteStorageKey, "which deletes the records in the bucket"))
	}
	return all
}

func (k Keeping) compactionLosses(after Keeping) []string {
	switch {
	case !after.has("compact"):
		return nil
	case k.has("compact"):
		return append(k.lower(after, "which deletes tombstones earlier", tombstonesKey), k.lower(after, removesEarlier, minLagKey)...)
	}
	return []string{k.goes(after, policyKey, "which deletes all but the last record of each key")}
}

const removesEarlier = "which removes overwritten values earlier, but keeps the last value of each key"

// Hastenings returns a sentence for each change that starts compaction earlier. Such a change
// removes only what compaction could remove at any time, so it needs a warning only if [Count]
// finds such records now.
func (c Change) Hastenings() []string {
	if !c.Before.has("compact") || !c.After.has("compact") {
		return nil
	}
	return c.Before.lower(c.After, removesEarlier, maxLagKey, dirtyRatioKey)
}

// Reasons returns the sentences for a change whose count is loss.
func (c Change) Reasons(loss api.Loss) []string {
	if loss.Deletes() || loss.Held > 0 {
		return append(c.Before.Losses(c.After), c.Hastenings()...)
	}
	return c.Before.Losses(c.After)
}

// MayDelete reports whether a change needs a [Count].
func (c Change) MayDelete() bool { return len(c.Before.Losses(c.After)) > 0 || len(c.Hastenings()) > 0 }

func (k Keeping) lowers(after Keeping, key string) bool {
	if key != dirtyRatioKey {
		return after.limit(key) < k.limit(key)
	}
	old, _ := strconv.ParseFloat(k[key], 64)
	ratio, err := strconv.ParseFloat(after[key], 64)
	return err == nil && ratio < old
}

// lower returns a sentence for each of the given keys whose limit the change lowers.
func (k Keeping) lower(after Keeping, effect string, keys ...string) (all []string) {
	for _, key := range keys {
		if k.lowers(after, key) {
			all = append(all, k.goes(after, key, effect))
		}
	}
	return all
}

func (k Keeping) goes(after Keeping, key, effect string) string {
	return fmt.Sprintf("%s goes from %s to %s, %s", key, cmp.Or(k[key], `""`), cmp.Or(after[key], `""`), effect)
}

func isTrue(value string) bool { return strings.EqualFold(value, "true") }

const afterKeep = " after " + metadata.KeepKey + ", or at once below level 19, "

const standbysKeep = "; standby clusters keep their copy, but get no new records"

// BackupLosses describes the data in the bucket that a change of a key would delete. An empty value
// means that the key is not set.
func BackupLosses(key, old, value string) []string {
	before, after := Keeping{key: strings.TrimSpace(old)}, Keeping{key: strings.TrimSpace(cmp.Or(value, "0"))}
	switch off := strings.EqualFold(after[key], "false"); {
	case key == metadata.KeepKey && old != "" && after.limit(key) < before.limit(key):
		return []string{before.goes(after, key, "which erases the topics and records that were deleted more than "+
			human.Seconds(float64(after.limit(key))/1000)+" ago, so that they can no longer be restored")}
	case key == metadata.BackupKey && isTrue(before[key]) && !isTrue(after[key]):
		return []string{key + " ends, which deletes the backups of all topics without tiered storage" + afterKeep +
			"so that their new deletions cannot be undone" + standbysKeep}
	case key == metadata.TopicBackupKey && off && !strings.EqualFold(before[key], "false"):
		return []string{key + " becomes false, which deletes the topic's backup" + afterKeep +
			"so that its new deletions cannot be undone" + standbysKeep}
	}
	return nil
}

// OffsetLosses is like [BackupLosses], for the committed offsets of groups.
func OffsetLosses(key, old, value string) []string {
	if key != config.GroupMaxIdleKey {
		return nil
	}
	was, _ := strconv.ParseInt(strings.TrimSpace(old), 10, 64) // 0 is the default
	millis, _ := strconv.ParseInt(strings.TrimSpace(value), 10, 64)
	idle := human.Seconds(float64(millis) / 1000)
	switch {
	case millis == 0 && was < 0:
		idle = "the default time"
	case millis <= 0, 0 < was && was <= millis:
		return nil
	}
	return []string{key + " falls: this deletes the offsets of every group that has had no members and no commits for " +
		idle + ", including applications that are only stopped"}
}

const (
	earlyKey     = "disk.full.retention.ms"
	leastFreeKey = config.FreeMinKey
)

// earlyLosses is like [Keeping.Losses], for the records that a node deletes to free its disk.
func (k Keeping) earlyLosses(after Keeping) (all []string) {
	if after.limit(earlyKey) == math.MaxInt64 {
		return nil
	}
	deletes := " delete records older than " + human.Seconds(float64(after.limit(earlyKey))/1000) +
		", whatever their topic's retention, on all replicas of the partitions that need its disk"
	all = k.lower(after, "which lets a node that is short of space"+deletes, earlyKey)
	if after.lowers(k, leastFreeKey) {
		all = append(all, k.goes(after, leastFreeKey,
			"which lets a node with less than four times as much free space"+deletes))
	}
	return all
}

package retention

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"chronik/internal/base/config"
	"chronik/internal/cluster/metadata"
)

const policyKey = "cleanup.policy"

// Keys are the topic keys that decide which records a topic keeps.
var Keys = []string{
	policyKey, "retention.ms", "retention.bytes", "delete.retention.ms", "min.compaction.lag.ms", "max.compaction.lag.ms",
	metadata.RemoteStorageKey,
}

// Keeping has a topic's effective values of the retention settings in Keys.
type Keeping map[string]string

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
			value = config.Inherited(config.TopicKey(key), synonyms[key], defaults)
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
		return k.lower(after, "which compacts records earlier", "delete.retention.ms", "min.compaction.lag.ms", "max.compaction.lag.ms")
	}
	return []string{k.goes(after, policyKey, "which deletes all but the last record of each key")}
}

// lower returns a sentence for each of the given keys whose limit the change lowers.
func (k Keeping) lower(after Keeping, effect string, keys ...string) (all []string) {
	for _, key := range keys {
		if after.limit(key) < k.limit(key) {
			all = append(all, k.goes(after, key, effect))
		}
	}
	return all
}

func (k Keeping) goes(after Keeping, key, effect string) string {
	return fmt.Sprintf("%s goes from %s to %s, %s", key, cmp.Or(k[key], `""`), cmp.Or(after[key], `""`), effect)
}

func isTrue(value string) bool { return strings.EqualFold(value, "true") }

// BackupLosses describes the data in the bucket that a change of a key would delete. An empty value
// means that the key is not set.
func BackupLosses(key, old, value string) []string {
	before, after := Keeping{key: strings.TrimSpace(old)}, Keeping{key: strings.TrimSpace(cmp.Or(value, "0"))}
	switch off := strings.EqualFold(after[key], "false"); {
	case key == metadata.KeepKey && old != "" && after.limit(key) < before.limit(key):
		return []string{key + " falls, which erases deleted topics and records that can be restored now"}
	case key == metadata.BackupKey && isTrue(before[key]) && !isTrue(after[key]):
		return []string{key + " ends, which deletes the backups of all topics without tiered storage"}
	case key == metadata.TopicBackupKey && off:
		return []string{key + " becomes false, which deletes the topic's backup"}
	}
	return nil
}

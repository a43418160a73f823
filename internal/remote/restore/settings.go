package restore

import (
	"cmp"
	"maps"
	"strconv"

	"chronik/internal/base/compat"
	"chronik/internal/base/config"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/backup"
	"chronik/internal/remote/carryover"
	"chronik/internal/remote/ownership"
)

var allBrokers = metadata.Resource{Type: metadata.BrokerResource}

// differences compares the old nodes' configuration files with this node's, which may be nil.
func (s *source) differences(static *config.Config) carryover.Differences {
	static = cmp.Or(static, config.Default())
	if s.saved.Settings == nil {
		return carryover.Infer(s.img.ACLs(), s.img.ScramCredentialCount() > 0, static)
	}
	return carryover.Compare(s.saved.Settings, s.img.Config(allBrokers), static)
}

// MissingSettings names the settings of the followed cluster that this node lacks. It must not be
// called before Read.
func (f *Follower) MissingSettings() []string { return f.from.differences(f.Static).Missing }

// aboveLevel returns a sieve that all state of the other cluster has passed through.
func (s *source) aboveLevel(level compat.Level) *metadata.Sieve {
	sieve := &metadata.Sieve{Level: level}
	if level < compat.Newest {
		sieve.Image(s.img)
		erasuresPass(sieve, s.img)
		for id, offsets := range s.known.offsets {
			backup.Group{ID: id, Offsets: offsets}.Through(sieve)
		}
	}
	return sieve
}

// AboveLevel describes what this cluster lacks because of its level, and returns the level that it
// needs; "" and 0 if it lacks nothing. It must not be called before Read.
func (f *Follower) AboveLevel() (string, compat.Level) {
	sieve := f.from.aboveLevel(f.store.Image().Level())
	return sieve.Held(), sieve.Needed
}

// clusterSettings returns the cluster-wide settings with which this cluster behaves as the other.
func (s *source) clusterSettings(static *config.Config) map[string]string {
	all := s.differences(static).Carry
	maps.Copy(all, withRetention(s.img.Config(allBrokers), s.retention, static))
	return all
}

// keepIdleGroups turns off a new cluster's default limit on the idle time of groups, if the other
// cluster had no limit.
func (c *copier) keepIdleGroups(settings map[string]string) {
	older := !c.from.img.FormationLevel().Has(compat.GroupMaxIdle)
	newer := c.store.Image().FormationLevel().Has(compat.GroupMaxIdle)
	value := settings[config.GroupMaxIdleKey]
	byDefault := value == "0" || value == "" && (c.static == nil || c.static.GroupMaxIdle == 0)
	if older && newer && byDefault {
		settings[config.GroupMaxIdleKey] = "-1"
	}
}

// accountSettings adds the settings that differ to r. The commands refuse to begin while one is
// missing. If a promotion learns of one later, it has still taken everything over.
func (s *source) accountSettings(r *Result, to target) {
	d := s.differences(to.static)
	r.Notes = append(r.Notes, d.Notes...)
	r.MissingSettings = d.Missing
	r.SettingNotes = d.Notes
	if isStandby(to.img) {
		r.Notes = append(r.Notes, d.Missing...)
	} else {
		r.Failed = append(r.Failed, d.Missing...)
	}
	switch held := s.aboveLevel(to.img.Level()).Held(); {
	case held == "":
	case to.logs != nil:
		r.Failed = append(r.Failed, "state above the cluster's level: "+held)
	case !isStandby(to.img):
		r.Failed = append(r.Failed, held+"; run `chronik cluster upgrade`")
	}
}

func isStandby(img *metadata.Image) bool { return img.Follows() != "" && !img.Restores() }

// withRetention returns the other cluster's cluster-wide settings, plus its default retention where
// that is longer or larger than this node's static default. Otherwise this cluster would delete the
// only copy of old records.
func withRetention(dynamic map[string]string, there *ownership.Retention, static *config.Config) map[string]string {
	if there == nil {
		return dynamic
	}
	all, here := map[string]string{}, ownership.RetentionOf(cmp.Or(static, config.Default()))
	for key, limit := range map[string]struct{ there, here int64 }{
		"log.retention.ms": {there.Millis, here.Millis}, "log.retention.bytes": {there.Bytes, here.Bytes},
	} {
		if limit.here >= 0 && (limit.there < 0 || limit.there > limit.here) {
			all[key] = strconv.FormatInt(max(limit.there, -1), 10)
		}
	}
	maps.Copy(all, dynamic)
	return all
}

package config

import (
	"fmt"
	"strconv"
	"strings"
	"time"
)

// groupLimit returns a broker key that limits a key of share groups or streams groups, such as
// group.share.min.session.timeout.ms for share.session.timeout.ms. Unlike in Kafka, it does not
// limit the broker's default: older releases started with any combination.
func groupLimit(name string, def, lowest, highest int64) Key {
	p := strings.SplitN(name, ".", 4)
	bound := map[string]string{"min": "minimum", "max": "maximum"}[p[2]]
	return number(name, Int, def, lowest, highest, discard[int], "The "+bound+" of a group's "+p[1]+"."+p[3]+".")
}

// withinLimits returns the value of a group key. If it is outside the broker's limits, it returns
// the limit together with an error.
func (c *Config) withinLimits(k *Key, value string) (string, error) {
	if len(k.Before) == 0 || k.NoEffect != "" {
		return value, nil
	}
	n, err := strconv.Atoi(value)
	if err != nil {
		return value, err
	}
	kind, rest, _ := strings.Cut(k.Name, ".")
	minimum, maximum := "group."+kind+".min."+rest, "group."+kind+".max."+rest
	if k.Name == "streams.num.standby.replicas" {
		maximum = maxStandbyKey
	}
	if least, ok := c.numberAtStart(minimum); ok && n < least {
		return strconv.Itoa(least), fmt.Errorf("%s=%d is less than %s=%d", k.Name, n, minimum, least)
	}
	if most, ok := c.numberAtStart(maximum); ok && n > most {
		return strconv.Itoa(most), fmt.Errorf("%s=%d is more than %s=%d", k.Name, n, maximum, most)
	}
	return value, nil
}

// numberAtStart returns the value of a broker key, if there is such a key.
func (c *Config) numberAtStart(name string) (int, bool) {
	k := brokerIndex[name]
	if k == nil {
		return 0, false
	}
	value := k.Default
	if s, ok := c.set[name]; ok {
		value = strings.TrimSpace(s.Value)
	}
	n, err := strconv.Atoi(value)
	return n, err == nil
}

// withGroup returns the configuration of share groups and streams groups with a group's values.
func (c *Config) withGroup(values map[string]string) *Config {
	g := &Config{ShareGroups: c.ShareGroups, StreamsGroups: c.StreamsGroups}
	for name, value := range values { // the order is irrelevant: the keys set different fields
		if k := groupIndex[name]; k != nil {
			clamped, _ := c.withinLimits(k, strings.TrimSpace(value))
			_ = k.set(g, clamped) // an invalid value is ignored
		}
	}
	return g
}

// heartbeatWithin returns the heartbeat interval if it is below the session timeout, and otherwise
// a third of the timeout.
func heartbeatWithin(interval, session time.Duration) time.Duration {
	if interval < session {
		return interval
	}
	return max(time.Millisecond, (session / 3).Truncate(time.Millisecond))
}

// fitHeartbeats shortens intervals that are not below their session timeouts. Kafka refuses them,
// but older releases started with them.
func (c *Config) fitHeartbeats() {
	c.ShareGroups.HeartbeatInterval = heartbeatWithin(c.ShareGroups.HeartbeatInterval, c.ShareGroups.SessionTimeout)
	c.StreamsGroups.HeartbeatInterval = heartbeatWithin(c.StreamsGroups.HeartbeatInterval, c.StreamsGroups.SessionTimeout)
}

// checkHeartbeats refuses a change after which a group's sessions would end between heartbeats.
func (c *Config) checkHeartbeats(before, after map[string]string) error {
	g := c.withGroup(after)
	for _, t := range []struct {
		kind              string
		interval, timeout time.Duration
	}{
		{"share", g.ShareGroups.HeartbeatInterval, g.ShareGroups.SessionTimeout},
		{"streams", g.StreamsGroups.HeartbeatInterval, g.StreamsGroups.SessionTimeout},
	} {
		heartbeat, session := t.kind+".heartbeat.interval.ms", t.kind+".session.timeout.ms"
		if t.interval >= t.timeout && (before[heartbeat] != after[heartbeat] || before[session] != after[session]) {
			return fmt.Errorf("%s=%d is not less than %s=%d", heartbeat, t.interval.Milliseconds(), session, t.timeout.Milliseconds())
		}
	}
	return nil
}

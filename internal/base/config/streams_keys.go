package config

import (
	"math"
	"time"
)

// StreamsGroups is the configuration of streams groups (KIP-1071).
type StreamsGroups struct {
	SessionTimeout        time.Duration
	HeartbeatInterval     time.Duration
	MaxSize               int // members of one group
	StandbyReplicas       int // of each task with state
	InitialRebalanceDelay time.Duration
}

// streamsKeys are the broker keys of streams groups.
var streamsKeys = []Key{
	duration("group.streams.session.timeout.ms", Int, 45_000, 1, func(c *Config) *time.Duration { return &c.StreamsGroups.SessionTimeout },
		"The time without a heartbeat after which a member is removed from a streams group, in milliseconds."),
	groupLimit("group.streams.min.session.timeout.ms", 45_000, 1, math.MaxInt32),
	groupLimit("group.streams.max.session.timeout.ms", 60_000, 1, math.MaxInt32),
	duration("group.streams.heartbeat.interval.ms", Int, 5_000, 1, func(c *Config) *time.Duration { return &c.StreamsGroups.HeartbeatInterval },
		"The interval at which members of a streams group send heartbeats, in milliseconds."),
	groupLimit("group.streams.min.heartbeat.interval.ms", 5_000, 1, math.MaxInt32),
	groupLimit("group.streams.max.heartbeat.interval.ms", 15_000, 1, math.MaxInt32),
	number("group.streams.max.size", Int, math.MaxInt32, 1, math.MaxInt32, func(c *Config) *int { return &c.StreamsGroups.MaxSize },
		"The maximum number of members of a streams group."),
	number("group.streams.num.standby.replicas", Int, 0, 0, math.MaxInt32, func(c *Config) *int { return &c.StreamsGroups.StandbyReplicas },
		"The number of standby copies of each task with state."),
	number(maxStandbyKey, Int, 2, 0, math.MaxInt32, discard[int], "The maximum of a group's streams.num.standby.replicas."),
	duration("group.streams.initial.rebalance.delay.ms", Int, 3_000, 0, func(c *Config) *time.Duration { return &c.StreamsGroups.InitialRebalanceDelay },
		"How long an empty streams group waits for further members before it assigns tasks, in milliseconds."),
}

const maxStandbyKey = "group.streams.max.standby.replicas"

// streamsGroupKeys are the keys of a single streams group.
var streamsGroupKeys = []Key{
	forGroupWithoutEffect("streams.assignment.interval.ms", Int, "1000", "0.."),
	forGroup(streamsKeys, "streams.heartbeat.interval.ms"),
	forGroup(streamsKeys, "streams.initial.rebalance.delay.ms"),
	forGroup(streamsKeys, "streams.num.standby.replicas"),
	forGroup(streamsKeys, "streams.session.timeout.ms"),
}

// ResolveStreamsGroup returns the configuration of a streams group with these overrides. Values
// outside the broker's limits are clamped.
func (c *Config) ResolveStreamsGroup(values map[string]string) StreamsGroups {
	if len(values) == 0 {
		return c.StreamsGroups
	}
	g := c.withGroup(values).StreamsGroups
	g.HeartbeatInterval = heartbeatWithin(g.HeartbeatInterval, g.SessionTimeout)
	return g
}

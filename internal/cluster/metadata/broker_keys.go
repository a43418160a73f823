package metadata

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata/tree"
)

// BrokerConfig returns the resource with the configuration of one broker.
func BrokerConfig(id kafka.BrokerID) Resource {
	return Resource{Type: BrokerResource, Name: strconv.Itoa(int(id))}
}

// SameConfigs reports whether no configuration of a broker or group has changed between two images.
func (img *Image) SameConfigs(other *Image) bool { return tree.Same(img.configs, other.configs) }

// Advertised returns the endpoints that clients get for a broker: those of its registration, unless
// config.AdvertisedKey was set for the broker at run time. The caller must not change the result.
func (img *Image) Advertised(b *Broker) []Endpoint {
	value := img.Config(BrokerConfig(b.ID))[config.AdvertisedKey]
	if value == "" {
		return b.Endpoints
	}
	endpoints := slices.Clone(b.Endpoints)
	for i, e := range endpoints {
		if host, port, ok := config.AdvertisedFor(value, e.Listener); ok {
			endpoints[i].Host, endpoints[i].Port = host, port
		}
	}
	return endpoints
}

// CordonKey is the broker configuration key that lists the data directories that take no new
// replicas (KIP-1066).
const CordonKey = "cordoned.log.dirs"

// Cordoned reports whether the broker gets no new replicas. It keeps and leads those that it has.
// Any non-empty value of CordonKey cordons the whole broker: it has only one data directory, and
// the path was checked when the key was set.
func (img *Image) Cordoned(id kafka.BrokerID) bool {
	return strings.TrimSpace(strings.ReplaceAll(img.Config(BrokerConfig(id))[CordonKey], ",", "")) != ""
}

// CordonAdvice returns a message suffix that names cordoned brokers and explains how to uncordon
// them; "" if there are none.
func CordonAdvice(ids ...kafka.BrokerID) string {
	switch len(ids) {
	case 0:
		return ""
	case 1:
		return fmt.Sprintf("; broker %d is cordoned: to allow new replicas there, delete its key %s with kafka-configs.sh", ids[0], CordonKey)
	}
	return fmt.Sprintf("; the brokers %v are cordoned: to allow new replicas there, delete their key %s with kafka-configs.sh", ids, CordonKey)
}

// DrainKey is the configuration key of a broker whose replicas are to move to other brokers.
const DrainKey = "broker.drain"

// Draining reports whether the broker's replicas are to move to other brokers. A draining broker
// gets no new replicas.
func (img *Image) Draining(id kafka.BrokerID) bool {
	return isTrue(img.Config(BrokerConfig(id))[DrainKey])
}

// DrainToKey is the broker configuration key that names the successor of a draining broker, which
// takes over its replicas and its role as a voter.
const DrainToKey = "broker.drain.to"

// DrainTo returns the broker that is to take the replicas and the vote of a draining broker where
// possible; kafka.NoLeader for any.
func (img *Image) DrainTo(id kafka.BrokerID) kafka.BrokerID {
	to, err := strconv.ParseInt(strings.TrimSpace(img.Config(BrokerConfig(id))[DrainToKey]), 10, 32)
	if err != nil || to < 0 {
		return kafka.NoLeader
	}
	return kafka.BrokerID(to)
}

// RebalanceKey is the cluster-wide broker configuration key that controls whether replicas move
// without a request.
const RebalanceKey = "rebalance.enable"

// MovesStopped reports whether an operator has stopped automatic moves at run time. The value that
// the brokers were started with does not count.
func (img *Image) MovesStopped() bool {
	value := img.Config(allBrokers)[RebalanceKey]
	return strings.EqualFold(strings.TrimSpace(value), "false")
}

// MayDemote reports whether the operator allows the demotion of a broker. atStart is the value that
// the broker was started with. The controller does not leave the other values to the broker, which
// may be too sick to apply them.
func (img *Image) MayDemote(id kafka.BrokerID, atStart bool) bool {
	for _, r := range [...]Resource{BrokerConfig(id), allBrokers} {
		if value, set := img.Config(r)[config.DemotionKey]; set {
			return isTrue(value)
		}
	}
	return atStart
}

// EmptiedKey is the broker configuration key that marks a broker from which an operator has moved
// all replicas.
const EmptiedKey = "broker.emptied"

// Emptied reports whether an operator has moved all replicas off the broker. Such a broker gets
// replicas only if no other broker can take them.
func (img *Image) Emptied(id kafka.BrokerID) bool {
	return isTrue(img.Config(BrokerConfig(id))[EmptiedKey])
}

// EmptiedAdvice returns a message suffix that names emptied brokers and explains how to release
// them; "" if there are none.
func EmptiedAdvice(ids ...kafka.BrokerID) string {
	var advice strings.Builder
	for _, id := range ids {
		fmt.Fprintf(&advice, "; an operator has emptied broker %d: to allow replicas there, run 'chronik cluster release --node %[1]d'", id)
	}
	return advice.String()
}

// VoterKey is the broker configuration key that controls whether the broker may be a voter of the
// controller. A removal by an operator is stored here, because the controller would otherwise make
// the broker a voter again.
const VoterKey = "broker.voter"

// Vote is the value of VoterKey.
type Vote string

// The values of VoterKey.
const (
	VoteAuto   Vote = "auto" // the controller decides
	VoteAlways Vote = "always"
	VoteNever  Vote = "never"
)

// Vote returns whether the broker may be a voter; VoteAuto if it is not configured.
func (img *Image) Vote(id kafka.BrokerID) Vote {
	value := strings.ToLower(strings.TrimSpace(img.Config(BrokerConfig(id))[VoterKey]))
	if v := Vote(value); v == VoteAlways || v == VoteNever {
		return v
	}
	return VoteAuto
}

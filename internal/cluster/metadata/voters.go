package metadata

import (
	"strconv"
	"strings"
	"time"

	"chronik/internal/base/kafka"
)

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

// BrokerConfig returns the resource with the configuration of one broker.
func BrokerConfig(id kafka.BrokerID) Resource {
	return Resource{Type: BrokerResource, Name: strconv.Itoa(int(id))}
}

// SameConfigs reports whether no configuration of a broker or group has changed between two images.
func (img *Image) SameConfigs(other *Image) bool { return img.configs.root == other.configs.root }

// ChangeVoter makes a broker a voter of the controller, or removes it from the voters for good
// (KIP-853). Directory is the broker's registered directory or, for a removal, the voter's
// directory.
type ChangeVoter struct {
	ID        kafka.BrokerID
	Directory [16]byte
	Add       bool
	Reason    string
}

// Quorum is the state of the controller's voters and learners, as their leader knows it.
type Quorum struct {
	Leader    kafka.BrokerID
	Term      uint64
	Committed Offset
	Members   []QuorumMember // sorted by ID
}

// QuorumMember is a broker that receives the metadata.
type QuorumMember struct {
	Voter
	Votes bool
	End   Offset // the last offset that the member is known to have; 0 if unknown
	// Heard is the time of the member's last message, and CaughtUp the last time at which the
	// member had all metadata; zero if unknown.
	Heard, CaughtUp time.Time
}

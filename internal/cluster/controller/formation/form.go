package formation

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/controller/transport"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/cluster/peer"
)

const challengeBytes = 16

// New returns the formation of a cluster: the record that its metadata begin with. If clusterID is
// empty, the cluster gets a random ID. user may be nil.
func New(clusterID string, voters []metadata.Voter, at compat.Level, user *FirstUser) (*pb.ClusterFormed, error) {
	if clusterID == "" {
		clusterID = newClusterID()
	}
	formation := &pb.ClusterFormed{ClusterId: clusterID, Voters: metadata.VoterMessages(voters), Level: int32(at)}
	return formation, user.addTo(formation)
}

// newClusterID returns a random cluster ID in Kafka's form: 16 bytes in URL-safe base64.
func newClusterID() string {
	b := kafka.NewUUID()
	return base64.RawURLEncoding.EncodeToString(b[:])
}

// form forms the cluster. It runs on the voter with the lowest ID, once all others have answered
// that they have no metadata. The other voters write the formation first; this node writes it when
// all of them have confirmed.
func (b *bootstrap) form(ctx context.Context) {
	voters, at := []metadata.Voter{b.self}, b.o.Transport.Self().Release.Highest
	for i, t := range b.targets {
		if t.id != kafka.NoLeader {
			at = min(at, b.round.answers[i].from.Release.Highest)
			voters = append(voters, metadata.Voter{ID: t.id, Directory: b.round.answers[i].from.Directory, Address: t.address})
		}
	}
	formation, err := New("", voters, at, b.o.FirstUser)
	if err != nil {
		b.err = err
		return
	}
	b.o.Logger.Info("no voter has data yet; forming the cluster", "cluster", formation.GetClusterId(), "voters", b.list, "level", at)
	open, refused := 0, false
	b.forming = true
	for i, t := range b.targets {
		if t.id == kafka.NoLeader {
			continue
		}
		open++
		form := &pb.Form{Challenge: b.round.answers[i].answer.GetChallenge(), Formation: formation}
		b.calls.Go(func() {
			within, cancel := context.WithTimeout(ctx, answerMax)
			defer cancel()
			err := b.o.Transport.Form(within, t.address, form)
			b.inbox.Post(func() {
				if err != nil {
					refused = true
					b.o.Logger.Warn("voter did not confirm the new cluster; trying again", "voter", t.String(), "error", err)
				}
				if open--; open > 0 {
					return
				}
				b.forming = false
				if refused {
					b.again(ctx) // a voter that has written the formation will answer as a member
					return
				}
				b.write(formation)
			})
		})
	}
}

// Hello answers another node's Hello. While Bootstrap runs, the answer is that this node is empty;
// once the controller runs, it comes from the metadata. In between, the answer is that this node is
// starting.
func (b *bootstrap) Hello(ctx context.Context, from peer.Identity, m *pb.Hello, img *metadata.Image) *pb.HelloAnswer {
	starting := &pb.HelloAnswer{State: pb.HelloAnswer_STARTING}
	switch {
	case img == nil:
		return inside(ctx, b, func() *pb.HelloAnswer { return b.welcome(b.calling, from, m) }, starting)
	case img.ClusterID() != "":
		return memberAnswer(img, from)
	}
	return starting
}

// Form handles the request of the voter with the lowest ID to store a new cluster. It refuses once
// Bootstrap has ended.
func (b *bootstrap) Form(ctx context.Context, from peer.Identity, m *pb.Form) error {
	return inside(ctx, b, func() error { return b.accept(from, m) }, transport.ErrNotForming)
}

// welcome answers a Hello while Bootstrap runs.
func (b *bootstrap) welcome(ctx context.Context, from peer.Identity, m *pb.Hello) *pb.HelloAnswer {
	switch {
	case b.formation != nil:
		formation := b.formation
		if !formedWith(formation, from) { // a node outside the formation learns nothing about users
			formation = &pb.ClusterFormed{ClusterId: formation.GetClusterId(), Voters: formation.GetVoters(), Level: formation.GetLevel()}
		}
		return &pb.HelloAnswer{State: pb.HelloAnswer_MEMBER, ClusterId: formation.GetClusterId(), Formation: formation,
			Members: formation.GetVoters(), Current: formation.GetVoters()}
	case b.mustJoin || b.round.number == 0:
		return &pb.HelloAnswer{State: pb.HelloAnswer_STARTING}
	}
	answer := &pb.HelloAnswer{State: pb.HelloAnswer_EMPTY, Voters: b.list}
	known := b.asked[from.Broker] == from.Incarnation
	b.asked[from.Broker] = from.Incarnation
	if b.voter && !b.lowest && from.Broker == b.o.Voters[0].ID {
		switch {
		case m.GetVoters() != b.list:
			answer.Reason = fmt.Sprintf("its cluster.voters is %q", b.list)
		case from.Directory != b.lowestAt:
			// A wiped node and its replacement may both claim the lowest ID. Accept only the one at
			// the configured address.
			answer.Reason = "it has not reached this node at its configured address yet"
			known = false
		default:
			b.challenge, b.bound = make([]byte, challengeBytes), from.Directory
			_, _ = rand.Read(b.challenge) // never fails
			answer.Challenge = b.challenge
		}
	}
	if !known {
		b.soon(ctx)
	}
	return answer
}

// accept stores the cluster that the voter with the lowest ID has formed, if the request carries
// the random challenge that this node last sent to that voter.
func (b *bootstrap) accept(from peer.Identity, m *pb.Form) error {
	formation := m.GetFormation()
	voters, err := metadata.VotersOf(formation.GetVoters())
	switch {
	case err != nil:
		return err
	case b.formation != nil || b.mustJoin:
		return errors.New("this node cannot form a new cluster: it already belongs to one, or has found one to join")
	case len(b.challenge) == 0 || !bytes.Equal(m.GetChallenge(), b.challenge) || from.Directory != b.bound:
		return errors.New("the request to form the cluster is outdated: this node has since answered a newer one")
	case !b.listed(voters):
		return errors.New("the voters of the new cluster do not include this node's data directory")
	case formation.GetClusterId() == "" || len(voters) != len(b.o.Voters):
		return fmt.Errorf("cluster %q with %d voters does not match cluster.voters", formation.GetClusterId(), len(voters))
	case !b.o.FirstUser.in(formation):
		return fmt.Errorf("this node's configuration has the first user %s, "+
			"and the cluster would be formed without it: configure it on this voter, too", b.o.FirstUser.Name)
	}
	for i, v := range b.o.Voters {
		if voters[i].ID != v.ID || voters[i].Address != v.Address || i == 0 && voters[i].Directory != b.bound {
			return fmt.Errorf("voter %d at %s is not the configured broker %d at %s", voters[i].ID, voters[i].Address, v.ID, v.Address)
		}
	}
	b.challenge = nil
	b.o.Logger.Info("cluster formed", "cluster", formation.GetClusterId(), "by", from.String(), "voters", b.list)
	b.write(formation)
	return b.err
}

// memberAnswer answers a Hello on a member of a cluster.
func memberAnswer(img *metadata.Image, to peer.Identity) *pb.HelloAnswer {
	var members []metadata.Voter
	for b := range img.Brokers() {
		if b.ClusterAddress != "" {
			members = append(members, metadata.Voter{ID: b.ID, Directory: b.Directory, Address: b.ClusterAddress})
		}
	}
	answer := &pb.HelloAnswer{
		State:     pb.HelloAnswer_MEMBER,
		ClusterId: string(img.Lineage()),
		Formation: &pb.ClusterFormed{ClusterId: img.ClusterID(), Voters: metadata.VoterMessages(img.Formation()), Level: int32(img.FormationLevel())},
		Members:   metadata.VoterMessages(members),
		Current:   metadata.VoterMessages(img.Voters()),
	}
	if formedWith(answer.GetFormation(), to) {
		answer.UsersMissing = firstUsers(img, answer.Formation)
	}
	return answer
}

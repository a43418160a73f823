package controller

import (
	"errors"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/compat"
	"chronik/internal/cluster/controller/formation"
	"chronik/internal/cluster/metadata"
)

// firstAdmin returns a first user with one credential.
func firstAdmin() *formation.FirstUser {
	user := metadata.ScramUser{Name: "admin", Mechanism: metadata.ScramSHA256}
	return &formation.FirstUser{Name: "admin", Credentials: func() ([]metadata.ScramChange, error) {
		return []metadata.ScramChange{{User: user, Credential: metadata.NewScramCredential(user.Mechanism, []byte("salt"), []byte("salted password"), 4096)}}, nil
	}}
}

// withFirstUser configures a first user on all nodes, for every other seed.
func (f *fleet) withFirstUser(seed uint64) {
	if seed%2 == 0 {
		f.firstUser = firstAdmin()
	}
}

// hasFirstUser checks that all nodes know the first user, if there is one. Their images are equal
// (converged).
func (f *fleet) hasFirstUser() {
	f.t.Helper()
	img := f.machines[0].controller().Image()
	if f.firstUser == nil {
		if n := img.ScramCredentialCount(); n != 0 {
			f.t.Fatalf("seed %d: %d credentials", f.seed, n)
		}
		return
	}
	if who := img.ACLs().SuperUsers(); len(who) != 1 || who[0] != "User:admin" || !img.HasPassword("User:admin") {
		f.t.Fatalf("seed %d: the super users are %v, with a password: %v", f.seed, who, img.HasPassword("User:admin"))
	}
}

// TestFirstUser: a voter that missed the formation, and a node that joins without configuration of
// the user, know it as it is now.
func TestFirstUser(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, 5, 3)
		defer f.close()
		f.firstUser = firstAdmin()
		late, rng := f.machines[2], rand.New(rand.NewPCG(5, 5))
		late.start()
		time.Sleep(time.Second)
		late.fs.KillAfter(1, rng) // when it writes the formation, which lists its disk
		f.machines[0].start()
		f.machines[1].start()
		f.eventually("two nodes", time.Minute, func() bool { return f.machines[0].registered() && f.machines[1].registered() })
		if !late.died() {
			t.Fatal("node 3 took part in the formation; the test needs another moment")
		}
		late.kill(nil)
		changed := metadata.ScramChange{User: metadata.ScramUser{Name: "admin", Mechanism: metadata.ScramSHA256},
			Credential: metadata.NewScramCredential(metadata.ScramSHA256, []byte("other"), []byte("another password"), 8192)}
		errs, err := f.machines[0].controller().ChangeScramCredentials(t.Context(), metadata.ChangeScramCredentials{Changes: []metadata.ScramChange{changed}})
		if err = errors.Join(append(errs, err)...); err != nil {
			t.Fatal(err)
		}
		f.firstUser = nil
		late.fs.KillAfter(1<<60, rng)
		late.start()
		f.add(4, nil, "node1:9291").start()
		f.formed()
		f.converged()
		for _, m := range f.machines {
			c, _ := m.controller().Image().ScramCredential("admin", metadata.ScramSHA256)
			if who := m.controller().Image().ACLs().SuperUsers(); len(who) != 1 || c.Iterations != 8192 {
				t.Errorf("node %d: super users %v, %d iterations", m.id, who, c.Iterations)
			}
		}
	})
}

// TestFirstUserMissing: no cluster is formed without the user that a voter has in its
// configuration, nor while a voter is too old for it.
func TestFirstUserMissing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, 6, 2)
		defer f.close()
		f.machines[0].start()
		time.Sleep(time.Millisecond)
		synctest.Wait() // it has read its configuration
		f.firstUser = firstAdmin()
		f.machines[1].start()
		time.Sleep(10 * time.Second)
		if f.machines[0].registered() || f.machines[1].registered() {
			t.Fatal("a cluster was formed without the first user")
		}
		f.machines[0].kill(nil)
		f.machines[0].start()
		f.formed()
		f.converged()
		f.hasFirstUser()
	})
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, 7, 2)
		defer f.close()
		f.firstUser = firstAdmin()
		old := f.machines[1]
		old.release = compat.Release{Name: "old", Highest: 4}
		f.startAll()
		time.Sleep(10 * time.Second)
		if f.machines[0].registered() || old.registered() {
			t.Fatal("a cluster was formed at a level without super users")
		}
		old.kill(nil)
		old.release = compat.This("new")
		old.start()
		f.formed()
		f.converged()
		f.hasFirstUser()
	})
}

// TestFirstUserWithoutPassword: a node does not form a cluster if it cannot read the user's
// password.
func TestFirstUserWithoutPassword(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, 8, 1)
		defer f.close()
		f.firstUser = &formation.FirstUser{Name: "admin", Credentials: func() ([]metadata.ScramChange, error) { return nil, errors.New("no such file") }}
		p := f.machines[0].start()
		time.Sleep(time.Second)
		if text := p.failure(); !strings.Contains(text, "user admin: no such file") || f.machines[0].registered() {
			t.Errorf("the node started, or failed with %q", text)
		}
	})
}

package cutover

import (
	"context"
	"errors"
	"net"
	"testing"
	"testing/synctest"

	"chronik/internal/base/clock"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/link/target"
	"chronik/internal/testing/testkit"
)

// A job reads with the rights of the user who has started it.
func TestJobsAreNotSharedBetweenUsers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewRunner(target.New(target.Options{Clock: clock.System{}, Dial: func(context.Context, string, string) (net.Conn, error) { return nil, net.ErrClosed }}))
		defer s.StopJobs()
		begin := make(chan struct{})
		ask := func(user string) (did []string, err error) {
			c := &steps{s: s, Request: Request{User: user}, link: &metadata.Link{Bootstrap: []string{"127.0.0.1:1"}}}
			err = c.await(c.jobKey("verify"), func(_ context.Context, own *steps, _ *job) error {
				<-begin
				own.Did = []string{user}
				return nil
			})
			return c.Did, err
		}
		_, err := ask("User:first")
		if close(begin); !errors.Is(err, errRuns) {
			t.Fatal(err)
		}
		var did []string
		testkit.Eventually(t, "the end of the job", func() bool {
			did, err = ask("User:second")
			return !errors.Is(err, errRuns)
		})
		if err != nil || len(did) != 1 || did[0] != "User:second" {
			t.Errorf("the second user has got %q, %v", did, err)
		}
	})
}

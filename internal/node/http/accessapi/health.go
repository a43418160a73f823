package accessapi

import (
	"fmt"

	"chronik/internal/base/acl"
	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/web"
	"chronik/internal/node/observe/health"
)

// usersNamedMax limits the users that a problem names.
const usersNamedMax = 5

// ClusterProblems reports the users of whose two passwords only one was changed.
func (a *API) ClusterProblems(r *web.Request) []api.HealthProblem {
	img := a.Metadata.Image()
	var users []string
	for user := range img.ScramCredentials() {
		if img.HasOldPassword(user) {
			users = append(users, fmt.Sprintf("%q (%s)", web.Clip(user.Name), user.Mechanism))
		}
	}
	if users == nil {
		return nil
	}
	f := health.Finding{Kind: &health.OldPassword, Why: "still unchanged: " + human.List(users, usersNamedMax)}
	if !r.Client.May(acl.Describe, acl.Cluster, acl.ClusterName) { // health may be open to everyone
		f.Why = web.HiddenFailure
	}
	b := health.NewBuilder(kafka.NoLeader, nil)
	b.Add(f)
	return b.Problems()
}

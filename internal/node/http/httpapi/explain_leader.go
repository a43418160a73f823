package httpapi

import (
	"context"
	"net/http"

	"chronik/internal/base/kafka"
	"chronik/internal/node/http/api"
)

// explainPartition returns this node's explanation of a partition or, with leader=true, the
// leader's if the leader responds: only the leader knows its followers.
func explainPartition(c *Components, r *http.Request) (any, int, error) {
	atLeader := r.URL.Query().Get("leader")
	if atLeader != "" && atLeader != "true" && atLeader != "false" {
		return nil, statusRefused, refuseField("leader", "want true or false")
	}
	own, status, err := getExplanation(c, r)
	if err != nil || atLeader != "true" || forwarded(r) {
		return own, status, err
	}
	leader := own.(api.Explanation).Leader
	if leader == c.NodeID || leader == kafka.NoLeader {
		return own, 0, nil
	}
	ctx, cancel := context.WithTimeout(r.Context(), listWait)
	defer cancel()
	var theirs api.Explanation
	if c.getFrom(ctx, leader, clientFor(r), r.URL.RequestURI(), &theirs) != nil {
		return own, 0, nil // the field node shows that the leader has not responded
	}
	return theirs, 0, nil
}

package nodes

import (
	"net/http"
	"testing"

	"chronik/internal/testing/nodetest"
)

func TestProxyShowsTopics(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n := nodetest.StartSecured(t)
		admin, reader := nodetest.User("admin", ""), nodetest.User("reader", "")
		alice := nodetest.Caller{Token: nodetest.AliceToken}
		n.WantShown(t, alice, `POST /v1/topics {"name": "secret"}`, http.StatusCreated, "secret", "")
		for _, path := range []string{"/topics", "/topics/", "/topics/?topic=payroll"} {
			n.WantShown(t, admin, "GET "+path, http.StatusOK, `["payroll","secret"]`, "")
			n.WantShown(t, reader, "GET "+path, http.StatusOK, `["payroll"]`, "")
		}
		const partitions = `"partitions":[{"partition":0,"leader":1,` +
			`"replicas":[{"broker":1,"leader":true,"in_sync":true}]}]`
		n.WantShown(t, admin, "GET /topics/payroll", http.StatusOK, `"remote.storage.enable":"true"`, "")
		n.WantShown(t, reader, "GET /topics/payroll/", http.StatusOK, `"configs":{},`+partitions, "")
		n.WantShown(t, admin, "GET /topics/other", http.StatusNotFound, "40401", "")
		for _, hidden := range []string{"secret", "other"} { // whether or not it exists
			n.WantShown(t, reader, "GET /topics/"+hidden, http.StatusForbidden, "40301", "partitions")
		}
		n.WantShown(t, nodetest.Caller{}, "GET /topics", http.StatusUnauthorized, "40101", "payroll")
	})
}

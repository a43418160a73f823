//go:build integration

package console

import (
	"net/http"
	"slices"
	"strings"
	"testing"
)

func TestUsersRulesAndQuotas(t *testing.T) {
	const name = "carl " + markup
	b := asAdmin(t)
	b.allow(http.StatusBadRequest)
	setPassword := func(password, verb string) {
		b.fill("password", password)
		b.fill("again", password)
		b.submit(verb)
	}
	b.open("users")
	b.click("Add a user")
	b.fill("name", "User:carl")
	setPassword("first password", "Add the user")
	b.want(`without "User:"`)
	b.fill("name", " "+name+" ")
	setPassword("first password", "Add the user")
	if users := b.site.v1(t, "GET /v1/users", ""); !strings.Contains(users, `"carl `) {
		t.Errorf("the name is not trimmed: %s", users)
	}
	b.click("Show the user's ACLs")
	b.want("No ACL names this user")

	b.click("Add ACLs")
	b.fill("operations", "read")
	b.fill("topics", markupTopic)
	b.fill("group", markup)
	b.submit("Preview")
	b.confirm("Add the ACLs", "chronik acl allow")
	b.click("Show the user's ACLs")
	b.want("2 ACLs", name)
	b.click("Check a permission")
	b.fill("name", markupTopic)
	b.submit("Check")
	b.want("Allowed.")
	b.click("ACL list")
	b.click("css:td a[href^=acl-remove]")
	b.confirm("Remove the ACLs", "chronik acl remove")
	b.open("acls", "user", name)
	b.want("1 ACL")
	b.click("Remove all ACLs")
	b.confirm("Remove the ACLs", "chronik acl remove")

	b.open("quotas")
	b.click("Set a quota")
	b.fill("user", name)
	b.fill("value", "1048576")
	b.submit("Preview")
	b.confirm("Set the quota", "chronik quota set producer_byte_rate=1048576")
	b.open("quotas", "q", "carl")
	b.want(name, "1 MiB/s")
	b.click("Delete")
	b.confirm("Delete the quota", "chronik quota delete")

	b.open("users", "q", "carl")
	b.click("Change password")
	setPassword("second password", "Change the password")
	b.want("Done.")
	carl := newBrowser(t, proxied)
	carl.allow(http.StatusForbidden)
	carl.logIn(name, "second password")
	if who := carl.text(".who"); who != name {
		t.Errorf("%q is logged in", who)
	}
	b.open("users", "q", "carl")
	b.click("Delete")
	b.confirm("Delete the user", "chronik user remove")
	if carl.open("topics"); carl.text("h1") != "Log in" {
		t.Error("the session has outlived its user")
	}
}

// Each action beyond the rights to read and write one topic is refused at its first step.
func TestActionsOfUserAreRefused(t *testing.T) {
	b := asUser(t)
	b.allow(http.StatusForbidden)
	own := []string{"topic", userTopic}
	for _, action := range []struct {
		page       string
		parameters []string
	}{
		{"topic-create", []string{"name", "new"}},
		{"topic-fork", own},
		{"topic-restore", own},
		{"topic-grow", append(own, "partitions", "2")},
		{"topic-replicas", append(own, "replicas", "2")},
		{"topic-set", append(own, "key", "retention.ms")},
		{"topic-unset", append(own, "key", "chronik.search")},
		{"topic-delete", own},
		{"produce", []string{"topic", markupTopic}},
		{"group-reset", []string{"group", "billing"}},
		{"group-delete", []string{"group", userGroup}},
		{"node-drain", []string{"node", "2"}},
		{"node-undrain", []string{"node", "2"}},
		{"node-remove", []string{"node", "2"}},
		{"move-start", append(own, "partition", "0", "to", "1")},
		{"move-cancel", append(own, "partition", "0")},
		{"moves-stop", nil},
		{"moves-start", nil},
		{"moves-release", nil},
		{"user-add", []string{"name", "eve"}},
		{"user-password", []string{"user", user}},
		{"user-delete", []string{"user", user}},
		{"acl-add", []string{"user", user, "operations", "all", "cluster", "true"}},
		{"acl-remove", []string{"user", user}},
		{"quota-set", []string{"user", user, "value", "1"}},
		{"quota-delete", []string{"user", user, "quota", "producer_byte_rate"}},
	} {
		if b.open(action.page, action.parameters...); b.status == http.StatusOK {
			if slices.Contains([]string{"user-add", "user-password"}, action.page) {
				b.fill("password", userPassword)
				b.fill("again", userPassword)
			}
			b.submit("css:main form button.primary")
		}
		if b.status != http.StatusForbidden {
			t.Errorf("%s: status %d: %s", action.page, b.status, b.text("main"))
		}
	}
}

// Package console tests the web console in headless Chromium, against three real nodes with
// security. All tests share the cluster and the browser, and run one after the other; a test names
// what it creates after itself, and restores what it breaks.
//
//	func TestDeleteTopic(t *testing.T) {
//		b := asAdmin(t) // or asUser(t), who may read and write only userTopic
//		b.site.v1(t, "POST /v1/topics", `{"name": "to-delete"}`)
//		b.open("topic", "topic", "to-delete")
//		b.click("Delete")
//		b.want("Dry run")
//		b.fill("retyped", "to-delete")
//		b.submit("Delete")
//		b.want("Done.")
//	}
//
// A test fails on any error in the browser's log, on a request that leaves the console's URL, on
// markup that has become an element, and on a command that the program does not accept. The crawl
// also fails on a page that violates a rule of axe-core, or that is wider than a phone.
// browser_test.go has the helpers, and cluster_test.go the cluster with its data. The flag
// -screenshots DIR saves each page in both themes and in a narrow window.
package console

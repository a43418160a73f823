// Package console is the web console at /console/. The console is a client of /v1 inside the
// process: each fact on a page and each action is a documented route, called with the visitor's
// identity (see [Visitor]). The package therefore checks no permissions. Its only state is the list
// of recent confirmations in action_confirm.go. Start reading at console.go.
//
// # URLs
//
// All pages are in one directory, and names are parameters: topic?topic=orders. Every URL is then
// relative without effort, works behind a proxy with a path prefix, and can hold any name. Build
// URLs with href, in Go and in templates, and paths of /v1 with v1.
//
// # Adding a page
//
// An area has one Go file with its routes, and one file in templates. The names of all templates
// share one namespace. A function loads the data, and a template gets page.Data:
//
//	{path: "table", section: "tables", page: tablePage, needs: needs{"GET /v1/tables/{topic}"}},
//
//	func tablePage(r *request) (*page, error) {
//		topic := r.param("topic")
//		var view struct {
//			Table  api.TableDetail
//			Region part[api.RegionView]
//		}
//		if err := r.get(v1("tables", topic), &view.Table); err != nil {
//			return nil, err // the error page, with the status of /v1
//		}
//		view.Region = load[api.RegionView](r, v1("region")) // a failure leaves the rest
//		return &page{Title: topic, Template: "table", Data: view}, nil
//	}
//
//	{{define "table"}}
//	<section class="card">
//	  <h2>Second region</h2>
//	  {{with .Region.Err}}{{template "problem" .}}{{else}}{{size .Region.Value.LagBytes}}{{end}}
//	</section>
//	{{end}}
//
// templates/components.html lists the components and the classes of the style sheet, and format.go
// the functions of templates. Other computations are methods of the page's data. Users' text stays
// text because nothing uses template.HTML, and the content security policy forbids inline scripts
// and style attributes.
//
// # Adding an action
//
// A function describes the form and the change. action.go shows the form, then the dry run with the
// equivalent command, and after a confirmation the result:
//
//	{path: "topic-grow", section: "topics", action: growTopic,
//		needs: needs{"PATCH /v1/topics/{topic} partitions"}},
//
//	func growTopic(r *request) (*form, error) {
//		topic := r.param("topic")
//		return &form{
//			Title: "Add partitions", Verb: "Add partitions", Back: href("topic", "topic", topic),
//			Fields: []field{{Name: "partitions", Label: "Partitions", Required: true}},
//			Change: func() (change, error) {
//				n, err := number[int32](r, "partitions")
//				return change{
//					Method: "PATCH", Path: v1("topics", topic), Body: api.TopicChange{Partitions: n},
//					Command: command("topic", "alter", topic, "--partitions", r.param("partitions")),
//					Will: "The topic will get more partitions.", Did: "The partitions were added.",
//				}, err
//			},
//		}, nil
//	}
//
// Fields of one line arrive trimmed; field_values.go splits lists. Errors name a field by its
// label; see field_errors.go. If the dry run shows facts that can change, set change.Shown. If the
// request can succeed without doing what Did says, set change.Outcome.
//
// # Offering only what works
//
// A visitor sees no link to a route that would refuse them. A route names the requests of /v1 that
// it depends on in its field needs; a page or a template does nothing. After rendering, offers.go
// asks GET /v1/permissions about the routes of all links. It removes menu entries, tabs, and links
// with the class "button" or "offer". Other links leave their text, which is usually a name.
// request.may gives the same answer to code, for a form or a text around a link.
//
// /v1 answers from the declaration that also guards the route:
//
//	web.Change("DELETE /v1/consumer-groups/{group...}", a.deleteGroup).
//		Needing(web.OnGroup(acl.Delete))
//
// TestConsoleOffersNoRefusal in package nodes follows all links as users with few permissions.
//
// # Live views
//
// static/console.js loads the page again for an element with an id and data-refresh="SECONDS", and
// changes what differs in the element. For an element with data-stream="URL", the script prepends
// the HTML of each server-sent event; request.relay renders such events from a stream of /v1. All
// else works without JavaScript.
//
// The frame of every page says whether clients are affected or nodes are down, and holds hidden
// links to the other nodes' consoles; see outlook.go. A page without data-refresh loads only its
// frame again. If that fails, the script gives the page the class "stale", and shows those links.
package console

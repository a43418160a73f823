package matrix

import (
	"cmp"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"chronik/internal/base/lists"
	"chronik/internal/node/http/console"
	"chronik/internal/node/http/schemaapi"
)

// The console and the schema registry's port have their own tables of routes. One step sends a
// request to each route of a table, because the checks after a step cost more than these requests.

// registryPrefix marks the entries of the registry, as in "registry GET /subjects/*".
const registryPrefix = "registry "

// consoleRoutes are sent with the parameters of all pages. An action ends after its preview, since
// the change itself is a route below /v1.
func consoleRoutes() []string { return console.Patterns() }

// registryRoutes are in the order in which they can succeed: first a version is registered, and at
// the end its subject is deleted.
func registryRoutes() []string {
	rank := func(route string) int {
		if route == "POST /subjects/*/versions" {
			return -1
		}
		method, _, _ := strings.Cut(route, " ")
		return slices.Index([]string{"PUT", "POST", "GET", "DELETE"}, method)
	}
	all := schemaapi.Patterns()
	slices.Reverse(all) // a version before its subject
	slices.SortStableFunc(all, func(a, b string) int { return cmp.Compare(rank(a), rank(b)) })
	return lists.Map(all, func(route string) string { return registryPrefix + route })
}

var tableOperations = []*operation{
	{name: "visit the console", scope: ofTopic | ofGroup | ofCluster, steps: []step{{routes: consoleRoutes()}}},
	onTopic("use the registry", step{routes: registryRoutes(), changes: true}),
}

// overRoutes sends a request to each route of a step. It is refused only if all of them are.
func (s *subject) overRoutes(st step, _ bool) answer {
	sum := answer{refused: true}
	guid := "none"
	for _, route := range st.routes {
		method, address, body := s.consoleRequest(route)
		if pattern, ok := strings.CutPrefix(route, registryPrefix); ok {
			method, address, body = s.registryRequest(pattern, guid)
		}
		a := answer{refused: true, fault: "no response"}
		if resp, err := s.w.exchange(method, address, body); err != nil {
			a.text = err.Error()
		} else {
			a = resp.answer(route)
		}
		if m := guidField.FindStringSubmatch(a.text); m != nil {
			guid = m[1]
		}
		if a.fault != "" {
			sum.fault += fmt.Sprintf("\n%s: %s: %v", route, a.fault, a)
		}
		if a.refused && *showLogs {
			fmt.Println("refused", route, a)
		}
		sum.refused = sum.refused && a.refused
		sum.shown += fmt.Sprintf("%s: %s\n", route, a.text)
		sum.accepted = append(sum.accepted, a.accepted...)
	}
	return sum
}

// consoleParameters name the subject, and fill the required fields of forms.
const consoleParameters = "topic={topic}&group={group}&subject={subject}&link={link}&user={user}&id={id}&node={node}&partition=0&offset=4"

// consoleExtras has the parameters of the routes for which consoleParameters are not enough.
var consoleExtras = map[string]string{
	"acl-add":         "permission=allow&operations=read&topics={topic}",
	"backup":          "directory={cluster}",
	"dead-retry":      "do=all",
	"erase":           "keys=k0&topics={topic}",
	"group-reset":     "position=start",
	"group-set":       "key=consumer.session.timeout.ms&value=50000",
	"group-unset":     "key=consumer.session.timeout.ms",
	"link-resume":     "action=retry",
	"move-start":      "to=3,1",
	"node-set":        "key=log.retention.ms&value=700000000",
	"node-unset":      "key=log.retention.ms",
	"quota-delete":    "quota=producer_byte_rate",
	"quota-set":       "quota=producer_byte_rate&value=1MiB",
	"record-again":    "at=0@4&to={topic}",
	"records-copy":    "to={topic}&end_offset=5",
	"role-add":        "role={name}",
	"role-remove":     "role={name}",
	"schema-create":   "subject={name}-new&type=AVRO&definition=" + url.QueryEscape(orderV2),
	"schema-edit":     "type=AVRO&definition=" + url.QueryEscape(orderV2),
	"schema-level":    "level=FULL",
	"topic-create":    "name={name}-new",
	"topic-fork":      "name={name}-new",
	"topic-grow":      "partitions=3",
	"topic-replicas":  "replicas=3",
	"topic-restore":   "name={name}-new",
	"topic-retention": "other_time=90m",
	"topic-set":       "key=cleanup.policy&value=compact",
	"topic-unset":     "key=cleanup.policy",
	"user-add":        "name={user}&password=long+enough&again=long+enough",
	"user-password":   "password=long+enough&again=long+enough",
}

func (s *subject) consoleRequest(route string) (method, address, body string) {
	method, path, _ := strings.Cut(route, " ")
	values, _ := url.ParseQuery(s.expand(consoleParameters))
	extras, _ := url.ParseQuery(s.expand(consoleExtras[strings.TrimPrefix(path, console.Path)]))
	for name := range extras {
		values[name] = extras[name]
	}
	_, host := addressesOf(s.site.node)
	address = "http://" + host + path + "?" + values.Encode()
	if method == "POST" {
		body = "step=preview&" + values.Encode()
	}
	return method, address, body
}

var guidField = regexp.MustCompile(`"guid":"([^"]+)"`)

func (s *subject) registryRequest(route, guid string) (method, address, body string) {
	// The segment before a parameter says what it is. All others are the subject.
	parameters := map[string]string{"ids": "1", "guids": guid, "versions": "latest", "contexts": ".{name}"}
	method, path, _ := strings.Cut(route, " ")
	segments := strings.Split(path, "/")
	for i, segment := range segments {
		if segment == "*" {
			segments[i] = s.expand(cmp.Or(parameters[segments[i-1]], "{subject}"))
		}
	}
	switch {
	case method == "GET" || method == "DELETE":
	case segments[1] == "config":
		body = `{"compatibility": "BACKWARD"}`
	case segments[1] == "mode":
		body = `{"mode": "READWRITE"}`
	default:
		body = `{"metadata": {"properties": {"owner": "shop"}}, "schema": ` + quoted(orderV2) + `}`
	}
	return method, s.site.node.SchemasURL() + strings.Join(segments, "/"), body
}

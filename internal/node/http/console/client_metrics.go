package console

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"chronik/internal/node/http/api"
)

func clientMetricsPage(r *request) (*page, error) {
	var view struct {
		api.ClientMetricsView
		Filter filter
		Pager  pager
	}
	path := link(v1("client-metrics"), "q", r.param("q"), "after", r.param("after"), "limit", pageRows)
	if err := r.get(path, &view.ClientMetricsView); err != nil {
		return nil, err
	}
	view.Filter, view.Pager = r.filter("Filter clients and users"), r.pagerAfter(view.Next, "")
	return &page{
		Title: "Client metrics", Subtitle: "What clients measure themselves, and send to the cluster.",
		Template: "client-metrics", Data: &view,
	}, nil
}

// clientInstance is the data of the template "client-instance".
type clientInstance struct {
	Client  *api.ClientInstanceView // nil once it has expired
	Metrics []api.ClientMetricView
	Missing []string
	Filter  filter
	Pager   pager
}

// Figure formats the value of a metric, whose unit is not known.
func (*clientInstance) Figure(value float64) string {
	if size := math.Abs(value); size >= 1000 && size < 1e15 {
		return count(math.Round(value))
	}
	return strconv.FormatFloat(value, 'g', 4, 64)
}

func clientInstancePage(r *request) (*page, error) {
	var found api.ClientMetricsView
	if err := r.get(link(v1("client-metrics"), "instance", r.param("instance")), &found); err != nil {
		return nil, err
	}
	view := &clientInstance{Missing: found.Missing, Filter: r.filter("Filter metrics and labels")}
	p := &page{Title: "Client", Crumbs: []anchor{{Label: "Client metrics", URL: "client-metrics"}}, Template: "client-instance", Data: view}
	for _, c := range found.Clients {
		if c.Instance == r.param("instance") && c.Principal == r.param("principal") {
			part := strings.ToLower(r.param("q"))
			p.Title, view.Client = cmp.Or(c.Client, "(no client ID)"), &c
			view.Metrics, view.Pager = paginate(r, slices.DeleteFunc(c.Metrics, func(m api.ClientMetricView) bool {
				text := m.Name + " " + m.Series
				for name, value := range m.Labels {
					text += fmt.Sprintf(" %s=%s", name, value)
				}
				return !strings.Contains(strings.ToLower(text), part)
			}))
		}
	}
	return p, nil
}

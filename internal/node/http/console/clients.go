package console

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"chronik/internal/node/http/api"
)

// The map is drawn in three columns: writers, topics and groups. Sizes are in the units of its SVG.
const (
	mapTopics  = 12 // topics per page
	mapClients = 10 // writers, and groups, that are drawn for one topic
	mapWidth   = 1080
	mapBox     = 250 // the width of a box
	mapRow     = 50  // the height of a box, plus the space below it
	mapTop     = 30  // the height reserved for the headings
	mapLetters = 26  // characters that fit in a box

	// A writer that has paused for longer is drawn as idle.
	writerIdle = time.Minute
)

// clientMap is the data of the template "client-map".
type clientMap struct {
	Height int
	Boxes  []clientBox
	Edges  []clientEdge
}

type clientBox struct {
	X, Y                    int
	Class                   string
	Name, Label, Small, URL string
}

type clientEdge struct {
	Path, Class string
	Idle        bool
}

func clientsPage(r *request) (*page, error) {
	var view struct {
		api.ClientsView
		Map      clientMap
		Filter   filter
		Pager    pager
		Selected string
		Period   string // the time for which the writers are known
	}
	view.Selected, view.Filter = r.param("topic"), r.filter("Filter topics")
	path := href(v1("clients"), "topic", view.Selected, "q", r.param("q"), "after", r.param("after"), "limit", mapTopics)
	if err := r.get(path, &view.ClientsView); err != nil {
		return nil, err
	}
	view.Map, view.Pager = drawClients(view.Topics), r.pagerAfter(view.Next, "")
	view.Period = "in the last hour"
	if !view.WritersSince.IsZero() {
		view.Period = "since a node started at " + view.WritersSince.UTC().Format("15:04:05 UTC")
	}
	p := &page{
		Title: "Clients", Template: "clients", Data: &view,
		Subtitle: "Which clients have written each topic " + view.Period + ", and which groups have committed offsets of it.",
	}
	if view.Selected != "" {
		p.Title, p.Crumbs = "Clients of "+view.Selected, []anchor{{Label: "Clients", URL: "clients"}}
	}
	return p, nil
}

// drawClients gives each topic a band. A writer or a group is drawn once, in the band of its first
// topic, so that an application with several topics shows as one.
func drawClients(topics []api.TopicClients) (m clientMap) {
	type placed map[[2]string]int // the Y coordinate of each box, by the client's identity
	writers, groups := placed{}, placed{}
	top := mapTop
	for _, t := range topics {
		var left, right []clientBox // the boxes that first appear in this topic's band
		var leftKeys, rightKeys [][2]string
		t.Writers, t.Groups = t.Writers[:min(len(t.Writers), mapClients)], t.Groups[:min(len(t.Groups), mapClients)]
		for _, w := range t.Writers {
			if key := [2]string{w.Client, w.Principal}; writers[key] == 0 {
				name := cmp.Or(w.Client, "(no client ID)")
				left, leftKeys = append(left, clientBox{Class: "c1", Name: name, Small: shortened(w.Principal)}), append(leftKeys, key)
			}
		}
		for _, g := range t.Groups {
			if key := [2]string{g.Group, g.GroupBase64}; groups[key] == 0 {
				box := clientBox{X: mapWidth - mapBox, Class: "c2", Name: g.Group, Small: counted(g.Members, "member"), URL: href("group", "group", g.Group)}
				right, rightKeys = append(right, box), append(rightKeys, key)
			}
		}
		rows := max(len(left), len(right), 1)
		place := func(boxes []clientBox, keys [][2]string, at placed) {
			for i, box := range boxes {
				box.Y, box.Label = top+(rows-len(boxes))*mapRow/2+i*mapRow, shortened(box.Name)
				if m.Boxes = append(m.Boxes, box); at != nil {
					at[keys[i]] = box.Y
				}
			}
		}
		place(left, leftKeys, writers)
		place(right, rightKeys, groups)
		x, y := (mapWidth-mapBox)/2, top+(rows-1)*mapRow/2
		place([]clientBox{{X: x, Class: "c6 topic", Name: t.Topic, URL: href("topic", "topic", t.Topic)}}, nil, nil)
		for _, w := range t.Writers {
			from := writers[[2]string{w.Client, w.Principal}]
			m.Edges = append(m.Edges, clientEdge{curve(mapBox, from, x, y), "c1", time.Since(w.LastWrite) > writerIdle})
		}
		for _, g := range t.Groups {
			to := groups[[2]string{g.Group, g.GroupBase64}]
			m.Edges = append(m.Edges, clientEdge{curve(x+mapBox, y, mapWidth-mapBox, to), "c2", g.Members == 0})
		}
		top += rows*mapRow + 8
	}
	m.Height = top - 12
	return m
}

// curve connects the sides of two boxes, given by their top.
func curve(x1, y1, x2, y2 int) string {
	const middle = 21
	return fmt.Sprintf("M%d %dC%d %[2]d %[3]d %d %d %[4]d", x1, y1+middle, (x1+x2)/2, y2+middle, x2)
}

// shortened cuts the middle of a name, because related names often differ at either end.
func shortened(name string) string {
	if utf8.RuneCountInString(name) <= mapLetters {
		return name
	}
	letters := []rune(name)
	return string(letters[:mapLetters/2]) + "…" + string(letters[len(letters)-mapLetters/2+1:])
}

func clientMetricsPage(r *request) (*page, error) {
	var view struct {
		api.ClientMetricsView
		Filter filter
		Pager  pager
	}
	path := href(v1("client-metrics"), "q", r.param("q"), "after", r.param("after"), "limit", pageRows)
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
	Client  *api.ClientInstanceView // nil once the instance has expired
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
	if err := r.get(href(v1("client-metrics"), "instance", r.param("instance")), &found); err != nil {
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

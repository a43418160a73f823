package console

import (
	"cmp"
	"maps"
	"math"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"chronik/internal/base/units"
	"chronik/internal/node/http/api"
)

// quotaKinds returns the quotas of Kafka, with their units.
func quotaKinds() []option {
	return []option{
		{"producer_byte_rate", "Produced bytes per second"},
		{"consumer_byte_rate", "Fetched bytes per second"},
		{"request_percentage", "Processing time, in percent of a CPU"},
		{"controller_mutation_rate", "Created and deleted partitions per second"},
		{"connection_creation_rate", "New connections per second of an IP address"},
	}
}

// quotaRow is one quota of a user, client ID or address.
type quotaRow struct {
	api.QuotaView
	Name  string
	Value float64
}

// Limit returns the value with its unit.
func (q quotaRow) Limit() string {
	switch q.Name {
	case "producer_byte_rate", "consumer_byte_rate":
		return size(q.Value) + "/s"
	case "request_percentage":
		return q.Exact() + " % of a CPU"
	}
	return q.Exact() + "/s"
}

// Whom describes the clients that the quota limits, such as "user alice with each client ID".
func (q quotaRow) Whom() string {
	var parts []string
	for _, part := range [][2]string{{"user", q.User}, {"client ID", q.Client}, {"address", q.IP}} {
		if kind, name := part[0], part[1]; name == "*" {
			parts = append(parts, "each "+kind)
		} else if name != "" {
			parts = append(parts, kind+" "+name)
		}
	}
	return strings.Join(parts, " with ")
}

// Exact returns the value unrounded and without a unit, as a form field needs it.
func (q quotaRow) Exact() string { return strconv.FormatFloat(q.Value, 'f', -1, 64) }

// Link returns the URL of an action on the quota.
func (q quotaRow) Link(action string) string {
	if action == "quota-set" { // the names fill the fields of a form
		q.User, q.Client = fieldText(q.User), fieldText(q.Client)
	}
	return href(action, "user", q.User, "client_id", q.Client, "ip", q.IP, "quota", q.Name, "value", q.Exact())
}

func quotasPage(r *request) (*page, error) {
	var all api.QuotasView
	if err := r.get(v1("quotas"), &all); err != nil {
		return nil, err
	}
	view := struct {
		Rows   []quotaRow
		Filter filter
		Pager  pager
	}{Filter: r.filter("Filter quotas")}
	for _, q := range all.Quotas {
		for _, name := range slices.Sorted(maps.Keys(q.Quotas)) {
			if strings.Contains(strings.Join([]string{q.User, q.Client, q.IP, name}, "\n"), r.param("q")) {
				view.Rows = append(view.Rows, quotaRow{q, name, q.Quotas[name]})
			}
		}
	}
	view.Rows, view.Pager = paginate(r, view.Rows)
	return &page{
		Title: "Quotas", Subtitle: "Quotas limit what clients use of each node. The most specific one applies.",
		Buttons: []anchor{{Label: "Set a quota", URL: "quota-set", Tone: "primary"}},
		Command: command("quota", "list"), Template: "quotas", Data: view,
	}, nil
}

// quotaChange sets the quota that the request names for a user and a client ID, or removes it if
// value is nil.
func quotaChange(r *request, user, client string, value *float64) (c change, whose string) {
	body := api.QuotaChange{User: user, Client: client, IP: r.param("ip"),
		Quotas: map[string]*float64{r.param("quota"): value}}
	args := []string{"quota", "delete", r.param("quota")}
	if value != nil {
		args = []string{"quota", "set", r.param("quota") + "=" + strconv.FormatFloat(*value, 'f', -1, 64)}
	}
	for _, flag := range [][2]string{{"--user", body.User}, {"--client", body.Client}, {"--ip", body.IP}} {
		if flag[1] != "" {
			args = append(args, flag[:]...)
		}
	}
	limited := quotaRow{QuotaView: api.QuotaView{User: body.User, Client: body.Client, IP: body.IP}}
	c = change{Method: http.MethodPatch, Path: v1("quotas"), Body: body, Command: command(args...)}
	return c, r.param("quota") + " of " + limited.Whom()
}

func setQuota(r *request) (*form, error) {
	return &form{
		Title: "Set a quota", Verb: "Set the quota", Crumbs: []anchor{{Label: "Quotas", URL: "quotas"}},
		Intro: "Name a user, a client ID, both, or an IP address. * stands for each one without a quota of its own.",
		Fields: []field{
			{Name: "user", Label: "User"},
			{Name: "client_id", Label: "Client ID"},
			{Name: "ip", Label: "IP address", Help: "Only for the rate of new connections."},
			{Name: "quota", Label: "Quota", Kind: "select", Options: quotaKinds(), Required: true},
			{Name: "value", Label: "Limit on each node", Placeholder: "1MiB", Required: true},
		},
		Change: func() (change, error) {
			text, err := units.Plain(r.param("quota"), r.param("value"))
			if err != nil {
				return change{}, badField("value", "%v", err)
			}
			value, err := strconv.ParseFloat(text, 64)
			if err != nil || math.IsNaN(value) || math.IsInf(value, 0) {
				return change{}, badField("value", "%q is not a number", r.param("value"))
			}
			user, userErr := oneName(r, "user", userNames)
			client, clientErr := oneName(r, "client_id", names)
			if err := cmp.Or(userErr, clientErr); err != nil {
				return change{}, err
			}
			c, whose := quotaChange(r, user, client, &value)
			limit := quotaRow{Name: r.param("quota"), Value: value}.Limit()
			c.Will, c.Did = "The quota "+whose+" will be "+limit+".", "The quota "+whose+" is "+limit+"."
			return c, nil
		},
	}, nil
}

func deleteQuota(r *request) (*form, error) {
	return &form{
		Title: "Delete a quota", Verb: "Delete the quota", Danger: true, Crumbs: []anchor{{Label: "Quotas", URL: "quotas"}},
		Change: func() (change, error) {
			c, whose := quotaChange(r, r.param("user"), r.param("client_id"), nil)
			c.Will, c.Did = "The quota "+whose+" will be deleted.", "The quota "+whose+" was deleted."
			return c, nil
		},
	}, nil
}

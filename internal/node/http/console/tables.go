package console

import (
	"slices"
	"strings"

	"chronik/internal/node/http/api"
)

func tableRoutes() []route {
	return []route{
		{path: "tables", section: "tables", page: tablesPage},
		{path: "table", section: "topics", page: tablePage},
	}
}

type tableRow struct{ api.TableView }

func (t tableRow) State() badge {
	switch {
	case t.Followed:
		return badge{"", "in the other region"}
	case t.Error != "":
		return badge{"bad", "failing"}
	case t.LagRecords < 0:
		return badge{"", "lag unknown"}
	case t.LagSeconds > 0:
		return badge{"info", seconds(t.LagSeconds) + " behind"}
	}
	return badge{"ok", "up to date"}
}

func tablesPage(r *request) (*page, error) {
	var list api.TablesView
	err := r.get(v1("tables"), &list)
	if switchedOff(err) {
		return &page{Title: "Tables", Template: "no-bucket", Data: "Topics can be written as Apache Iceberg tables, which DuckDB, Spark and Trino read from the bucket."}, nil
	} else if err != nil {
		return nil, err
	}
	view := struct {
		Rows   []tableRow
		Filter filter
		Pager  pager
	}{Filter: r.filter("Filter by topic")}
	list.Tables, view.Pager = paginate(r, slices.DeleteFunc(list.Tables, func(t api.TableView) bool {
		return !strings.Contains(strings.ToLower(t.Topic), strings.ToLower(r.param("q")))
	}))
	for _, t := range list.Tables {
		view.Rows = append(view.Rows, tableRow{t})
	}
	return &page{
		Title: "Tables", Subtitle: "Topics as Apache Iceberg tables in the bucket.", Template: "tables", Data: view,
		Command: command("table", "list"),
	}, nil
}

func tablePage(r *request) (*page, error) {
	topic, err := topicParam(r)
	if err != nil {
		return nil, err
	}
	view := struct {
		part[api.TableDetail]
		State   badge
		Columns []api.ColumnView
		Pager   pager
	}{part: load[api.TableDetail](r, v1("tables", topic))}
	view.State = tableRow{view.Value.TableView}.State()
	view.Columns, view.Pager = paginate(r, view.Value.Columns)
	p := topicFrame(r, topic, "table", view)
	p.Command = commandOn("table describe", topic)
	return p, nil
}

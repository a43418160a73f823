package tableapi

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"chronik/internal/base/acl"
	"chronik/internal/base/compat"
	"chronik/internal/base/config"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/web"
	"chronik/internal/node/observe/health"
	"chronik/internal/node/observe/metrics"
	"chronik/internal/remote/bucket"
	"chronik/internal/views/table"
	"chronik/internal/views/table/schema"
)

// API serves the routes.
type API struct {
	*web.Node
	Tables *table.Service // nil without a bucket
}

// Feature returns the routes and the metrics.
func (a *API) Feature() web.Feature {
	catalog := &web.Dialect{Serves: func(path string) bool { return strings.HasPrefix(path, "/iceberg/") }, Problem: catalogProblem}
	return web.Feature{Metrics: a.collect, Dialect: catalog, Routes: []web.Route{
		web.Read("GET /v1/tables", a.getTables).Early(),
		web.Read("GET /v1/tables/{topic}", a.getTable).Early().Needing(web.OnTopic(acl.Describe)),
		// An early answer would lack the bucket's properties, and engines keep it.
		web.Filtered("GET /iceberg/v1/config", a.getCatalogConfig),
		web.Filtered("GET /iceberg/v1/namespaces", a.getNamespaces).Early(),
		web.Filtered("GET /iceberg/v1/namespaces/{namespace}", a.getNamespace).Early(),
		web.Filtered("GET /iceberg/v1/namespaces/{namespace}/tables", a.getCatalogTables).Early(),
		web.Filtered("GET /iceberg/v1/namespaces/{namespace}/tables/{table}", a.getCatalogTable).Early(),
		{Pattern: "/iceberg/", Stage: web.Listening, Handle: noCatalogRoute},
	}}
}

var errNoTables = web.Errorf(http.StatusNotFound, "this node has no bucket for tables; set the broker key bucket")

func (a *API) getTables(r *web.Request) (any, error) {
	if a.Tables == nil {
		return nil, errNoTables
	}
	view := api.TablesView{Tables: []api.TableView{}}
	visible := r.Describable(acl.Topic)
	for t := range a.Metadata.Image().Topics() {
		if table.Enabled(t) && visible(t.Name) {
			view.Tables = append(view.Tables, a.tableStatus(r.Context(), t))
		}
	}
	return view, nil
}

func (a *API) getTable(r *web.Request) (any, error) {
	if err := r.MayRead(acl.Describe, acl.Topic, r.PathValue("topic")); err != nil {
		return nil, err
	}
	t, err := a.tableOf(r.PathValue("topic"))
	if err != nil && t != nil {
		if directory, certain := a.Tables.Stored(r.Context(), t); directory != "" && certain {
			err = fmt.Errorf("%w. %s %s/", err, api.EarlierTable, directory)
		}
	}
	if err != nil {
		return nil, web.Errorf(http.StatusNotFound, "%v", err)
	}
	withheld := r.MayReadRecords(t.Name)
	if withheld != nil && web.RefusalOf(withheld).Audited { // the client's credentials are wrong
		return nil, withheld
	}
	view := api.TableDetail{TableView: a.tableStatus(r.Context(), t), Columns: []api.ColumnView{}}
	last, err := a.Tables.Load(r.Context(), t)
	switch {
	case errors.Is(err, bucket.ErrNotFound):
		return view, nil
	case err != nil:
		return nil, web.Errorf(http.StatusBadGateway, "%v", err)
	}
	committed := time.UnixMilli(last.Meta.LastUpdatedMS)
	view.Location, view.MetadataLocation, view.Committed, view.Snapshots = last.Meta.Location, last.MetadataLocation(), &committed, len(last.Meta.Snapshots)
	if view.Latest != nil && view.Latest.AgeSeconds != nil {
		view.Latest.Location = table.LatestDirectory(view.Location)
	}
	if withheld != nil {
		view.ColumnsWithheld = withheld.Error()
		return view, nil
	}
	columns := last.Meta.Schema()
	view.Columns = columnsOf(columns.Fields, "", view.Columns)
	settings, _ := a.Kafka.Config.Load().ResolveTopic(t.Config) // errors were reported when they were set
	for _, s := range table.Splits(columns, &settings, a.Metadata.Image().Has(compat.ColumnRewrites)) {
		view.SplitFields = append(view.SplitFields, api.SplitField{Field: s.Field, Columns: s.Columns, Why: s.Why})
	}
	if columns.Full() {
		view.ColumnLimit = schema.LeavesMax
	}
	if times := schema.Times(columns.Fields); times != nil {
		view.Warning = fmt.Sprintf("Spark cannot read this table, because of the type time of %q; "+
			"in a new table, declare such a field as string, or not at all", strings.Join(times, ", "))
	}
	return view, nil
}

// columnsOf appends the columns, with the fields of structs as columns of their own.
func columnsOf(fields []*schema.Field, prefix string, dst []api.ColumnView) []api.ColumnView {
	for _, f := range fields {
		if f.Kind == schema.Struct {
			dst = columnsOf(f.Fields, prefix+f.Name+".", dst)
			continue
		}
		column := api.ColumnView{Name: prefix + f.Name, Type: f.TypeName()}
		if f.Source != f.Name && f.ID > schema.ValueID {
			column.Field = &f.Source
		}
		dst = append(dst, column)
	}
	return dst
}

// tableOf returns a topic that has a table.
func (a *API) tableOf(topic string) (*metadata.Topic, error) {
	if a.Tables == nil {
		return nil, errNoTables
	}
	t, err := web.FindTopic(a.Metadata.Image(), topic)
	if err == nil && !table.Enabled(t) {
		err = fmt.Errorf("topic %s has no table; set chronik.table=iceberg", topic)
	}
	return t, err
}

func (a *API) tableStatus(ctx context.Context, t *metadata.Topic) api.TableView {
	s, err := a.Tables.Status(ctx, t)
	if err != nil {
		return api.TableView{Topic: t.Name, LagRecords: -1, Latest: a.latestView(t, nil),
			Error: fmt.Sprintf("the node that writes the table does not respond: %v", err)}
	}
	view := api.TableView{
		Topic: t.Name, Records: s.Rows, Files: s.Files, Bytes: s.Bytes, LagRecords: s.LagRecords, LagSeconds: s.Lag(a.Now()).Seconds(),
		Skipped: s.Skipped, KeptWhole: s.Whole, Unmatched: s.Unmatched, Error: s.Error,
		Followed: a.Metadata.Image().Follows() != "", Latest: a.latestView(t, s.Latest),
	}
	settings, _ := a.Kafka.Config.Load().ResolveTopic(t.Config) // errors were reported when they were set
	if s.Unmatched > 0 && settings.TableValue == config.TableJSON {
		view.Advice = "values that are not JSON objects get no columns; set chronik.table.value=registry " +
			"for Avro or Protobuf with a schema registry, or bytes if you need no columns"
	}
	if view.Damage = s.Damage; s.Rewrite != nil {
		view.Rewriting = s.Rewrite.State
	}
	if s.Confirmed {
		view.AgeSeconds = new(api.LagSeconds(a.Now(), s.Complete.UnixMilli()))
	}
	return view
}

// collect collects the metrics of the tables that this node writes.
func (a *API) collect(out metrics.Samples) {
	if a.Tables == nil {
		return
	}
	for _, s := range a.Tables.Statuses() {
		out.Gauge("chronik_table_records", "Rows of the topic's table.", s.Rows, "topic", s.Topic)
		if s.LagRecords >= 0 {
			out.Gauge("chronik_table_lag_records",
				"Committed offsets that were not in the topic's table after the last attempt to update it.",
				s.LagRecords, "topic", s.Topic)
		}
		out.Gauge("chronik_table_lag_seconds", "Time since the Iceberg table was last caught up with its topic; 0 while it is caught up.",
			int64(s.Lag(a.Now())/time.Second), "topic", s.Topic)
		out.Gauge("chronik_table_skipped_records", "Offsets that retention deleted before they were in the topic's table.", s.Skipped, "topic", s.Topic)
		out.Gauge("chronik_table_unmatched_records",
			"Records of the topic's table whose value has no schema or does not match it.", s.Unmatched, "topic", s.Topic)
		out.Gauge("chronik_table_failing", "1 if the last attempt to update the topic's table failed.", metrics.Truth(s.Error != ""), "topic", s.Topic)
		a.collectLatest(out, s.Topic, s.Latest)
	}
}

// checkQueries adds what makes queries of a table fail, or miss values.
func checkQueries(r *web.Request, b *health.Builder, s *table.Status) {
	if s.Damage != "" {
		b.Add(health.Finding{Kind: &health.TableDamaged, Topic: s.Topic, Why: "table " + s.Topic + ": " + s.Damage})
	}
	if s.Rewrite == nil {
		return
	}
	why := []string{s.Rewrite.State}
	if r.MayReadRecords(s.Topic) == nil { // the names of fields come from the records
		why = append(slices.Clip(s.Rewrite.Splits), why...)
	}
	text := "table " + s.Topic + ": " + strings.Join(why, "; ")
	b.Add(health.Finding{Kind: &health.TableSplit, Topic: s.Topic, Why: text})
}

// CheckHealth adds the problems of the tables that this node writes.
func (a *API) CheckHealth(r *web.Request, b *health.Builder) {
	if a.Tables == nil {
		return
	}
	for _, s := range a.Tables.Statuses() {
		checkQueries(r, b, &s)
		if s.Error != "" {
			b.Add(health.Finding{Kind: &health.Tables, Topic: s.Topic, Why: "table " + s.Topic + ": " + s.Error})
		}
		a.checkLatest(b, s.Topic, s.Latest)
	}
}

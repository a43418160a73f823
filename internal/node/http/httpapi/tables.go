package httpapi

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"chronik/internal/base/acl"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/http/api"
	"chronik/internal/remote/bucket"
	"chronik/internal/views/table"
	"chronik/internal/views/table/schema"
)

var errNoTables = errors.New("this node has no bucket for tables; set the broker key bucket")

func getTables(c *Components, r *http.Request) (any, int, error) {
	if c.Tables == nil {
		return nil, http.StatusNotFound, errNoTables
	}
	view := api.TablesView{Tables: []api.TableView{}}
	visible := c.describable(r, acl.Topic)
	for t := range c.Metadata.Image().Topics() {
		if table.Enabled(t) && visible(t.Name) {
			view.Tables = append(view.Tables, c.tableStatus(r.Context(), t))
		}
	}
	return view, 0, nil
}

func (s *Server) getTable(c *Components, r *http.Request) (any, int, error) {
	if err := c.mayRead(r, acl.Describe, acl.Topic, r.PathValue("topic")); err != nil {
		return nil, statusRefused, err
	}
	t, err := c.tableOf(r.PathValue("topic"))
	if err != nil {
		return nil, http.StatusNotFound, err
	}
	withheld := s.mayReadColumns(c, r, t.Name)
	if withheld != nil && refusalOf(withheld).audited { // wrong credentials
		return nil, statusRefused, withheld
	}
	view := api.TableDetail{TableView: c.tableStatus(r.Context(), t), Columns: []api.ColumnView{}}
	last, err := c.Tables.Load(r.Context(), t)
	switch {
	case errors.Is(err, bucket.ErrNotFound):
		return view, 0, nil
	case err != nil:
		return nil, http.StatusBadGateway, err
	}
	committed := time.UnixMilli(last.Meta.LastUpdatedMS)
	view.Location, view.MetadataLocation, view.Committed, view.Snapshots = last.Meta.Location, last.MetadataLocation(), &committed, len(last.Meta.Snapshots)
	if withheld != nil {
		view.ColumnsWithheld = withheld.Error()
		return view, 0, nil
	}
	view.Columns = columnsOf(last.Meta.Schema().Fields, "", view.Columns)
	return view, 0, nil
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
func (c *Components) tableOf(topic string) (*metadata.Topic, error) {
	if c.Tables == nil {
		return nil, errNoTables
	}
	t, err := findTopic(c.Metadata.Image(), topic)
	if err == nil && !table.Enabled(t) {
		err = fmt.Errorf("topic %s has no table; set chronik.table=iceberg", topic)
	}
	return t, err
}

func (c *Components) tableStatus(ctx context.Context, t *metadata.Topic) api.TableView {
	s, err := c.Tables.Status(ctx, t)
	if err != nil {
		return api.TableView{Topic: t.Name, LagRecords: -1, Error: fmt.Sprintf("the node that writes the table does not respond: %v", err)}
	}
	return api.TableView{
		Topic: t.Name, Records: s.Rows, Files: s.Files, Bytes: s.Bytes, LagRecords: s.LagRecords, LagSeconds: s.Lag(c.Now()).Seconds(),
		Skipped: s.Skipped, KeptWhole: s.Whole, Unmatched: s.Unmatched, Error: s.Error,
		Followed: c.Metadata.Image().Follows() != "",
	}
}

// tableSamples collects the tables that this node writes.
func (c *Components) tableSamples(out samples) {
	if c.Tables == nil {
		return
	}
	for _, s := range c.Tables.Statuses() {
		out.gauge("chronik_table_records", "Rows of the topic's table.", s.Rows, "topic", s.Topic)
		if s.LagRecords >= 0 {
			out.gauge("chronik_table_lag_records",
				"Committed offsets that were not in the topic's table after the last attempt to continue it.",
				s.LagRecords, "topic", s.Topic)
		}
		out.gauge("chronik_table_lag_seconds", "Time since the topic's table had all committed records; 0 while it has them.",
			int64(s.Lag(c.Now())/time.Second), "topic", s.Topic)
		out.gauge("chronik_table_skipped_records", "Offsets that retention deleted before they were in the topic's table.", s.Skipped, "topic", s.Topic)
		out.gauge("chronik_table_unmatched_records",
			"Records of the topic's table whose value has no schema or does not match it.", s.Unmatched, "topic", s.Topic)
		out.gauge("chronik_table_failing", "1 if the last attempt to continue the topic's table failed.", truth(s.Error != ""), "topic", s.Topic)
	}
}

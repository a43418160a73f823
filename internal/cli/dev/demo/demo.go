package demo

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/clock"
	"chronik/internal/base/record"
	"chronik/internal/cli/subject"
	"chronik/internal/coord/schemas/schema"
	"chronik/internal/coord/schemas/serde"
)

// The topics. Orders, payments and shipments have the order as their key.
const (
	Orders    = "shop.orders"
	Payments  = "shop.payments"
	Shipments = "shop.shipments"
	Stock     = "shop.stock"
	Clicks    = "shop.clicks"
	Emails    = "shop.emails"
)

// FirstOrder is the key of the first order.
const FirstOrder = "order-1001"

// retryAfter is the pause before a service that has failed starts again.
const retryAfter = 2 * time.Second

// Shop is the example data of one cluster.
type Shop struct {
	Client   []kgo.Opt     // options for connecting to the cluster
	Registry *serde.Client // nil if the cluster has none; all values are JSON then
	// Failed is called with the error of a service, unless the error repeats. It may be called
	// concurrently.
	Failed func(error)

	schemas map[string]registered // by topic
}

type registered struct {
	id     serde.ID
	schema schema.Schema
}

// Run creates what is missing, and then runs the services until ctx ends. The services survive node
// failures.
func (s *Shop) Run(ctx context.Context) {
	s.keep(ctx, "setup", s.setUp)
	var running sync.WaitGroup
	for name, service := range map[string]func(context.Context, []kgo.Opt) error{
		"storefront": s.storefront, "payment-service": s.bill, "warehouse-north": s.ship, "warehouse-south": s.ship,
		"click-analytics": s.analyze, "mailer": s.mail,
	} {
		running.Go(func() { s.keep(ctx, name, service) })
	}
	running.Wait()
}

// keep runs a service until it succeeds or ctx ends. The service gets the options of its client.
func (s *Shop) keep(ctx context.Context, name string, service func(context.Context, []kgo.Opt) error) {
	// A static member of a group replaces itself at once after a restart.
	opts := slices.Clip(slices.Concat(s.Client, []kgo.Opt{
		kgo.WithContext(ctx), kgo.ClientID(name), kgo.InstanceID(name),
	}))
	for last := ""; ctx.Err() == nil; clock.Sleep(ctx, clock.System{}, retryAfter) {
		err := service(ctx, opts)
		if err == nil || ctx.Err() != nil {
			return
		}
		if err.Error() != last {
			last = err.Error()
			s.Failed(fmt.Errorf("%s: %w", name, err))
		}
	}
}

func (s *Shop) setUp(ctx context.Context, opts []kgo.Opt) error {
	client, err := kgo.NewClient(opts...)
	if err != nil {
		return err
	}
	defer client.Close()
	const hour, day = "3600000", "86400000"
	traced := map[string]*string{"chronik.search": new("true"), "retention.ms": new(day), "segment.ms": new(hour)}
	for _, t := range []struct {
		name       string
		partitions int32
		config     map[string]*string
	}{
		{Orders, 6, traced}, {Payments, 3, traced}, {Shipments, 3, traced},
		{Stock, 1, map[string]*string{"cleanup.policy": new("compact"), "segment.ms": new("600000")}},
		{Emails, 2, map[string]*string{"retention.ms": new(day), "segment.ms": new(hour)}},
		{Clicks, 3, map[string]*string{"retention.ms": new(day), "segment.ms": new(hour)}},
	} {
		_, err := kadm.NewClient(client).CreateTopic(ctx, t.partitions, -1, t.config, t.name)
		if err != nil && !errors.Is(err, kerr.TopicAlreadyExists) {
			return fmt.Errorf("create topic %s: %w", t.name, err)
		}
	}
	if s.Registry == nil {
		return nil
	}
	s.schemas = map[string]registered{}
	return errors.Join(
		s.register(ctx, Payments, schema.Avro, fmt.Sprintf(paymentSchema, "")),
		s.register(ctx, Payments, schema.Avro, fmt.Sprintf(paymentSchema, paymentMethod)),
		s.register(ctx, Shipments, schema.Protobuf, shipmentSchema))
}

func (s *Shop) register(ctx context.Context, topic string, t schema.Type, text string) error {
	v, _, err := subject.Register(ctx, s.Registry, serde.Value.Subject(topic), subject.Version{Type: t, Text: text}, false)
	if err != nil {
		return fmt.Errorf("register the schema of %s: %w", topic, err)
	}
	parsed, err := serde.Parse(&schema.Source{Type: t, Text: text})
	s.schemas[topic] = registered{serde.ID{Number: uint32(v.ID)}, parsed}
	return err
}

// encode replaces the JSON of a record's value if its topic has a schema.
func (s *Shop) encode(r *kgo.Record) error {
	with, ok := s.schemas[r.Topic]
	if !ok {
		return nil
	}
	var encoded record.Record
	err := serde.Encode(&encoded, serde.Value, with.id, with.schema, r.Value, "")
	r.Value = encoded.Value
	return err
}

// The second version of paymentSchema adds the field paymentMethod.
const (
	paymentSchema = `{"type": "record", "name": "Payment", "namespace": "shop", "fields": [
		{"name": "order", "type": "string"},
		{"name": "customer", "type": "string"},
		{"name": "amount_cents", "type": "long"},
		{"name": "status", "type": {"type": "enum", "name": "Status", "symbols": ["PAID", "DECLINED"]}}%s]}`
	paymentMethod = `, {"name": "method", "type": ["null", "string"], "default": null}`

	shipmentSchema = `syntax = "proto3";
package shop;

message Shipment {
  string order = 1;
  string carrier = 2;
  string city = 3;
  int32 weight_grams = 4;
}
`
)

const (
	orderEvery     = time.Second      // average time between orders
	clicksPerOrder = 4                // on average
	history        = 5 * time.Minute  // the first run fills the topics with activity for this much past time
	analyticsPace  = 2                // records per second
	analyticsLag   = 30 * time.Minute // the analytics group stops falling behind at this lag
	firstNumber    = 1001             // the number of the first order
)

type product struct {
	SKU        string `json:"sku"`
	Name       string `json:"name"`
	PriceCents int    `json:"price_cents"`
}

var products = [...]product{
	{"kettle", "Steel kettle", 4900}, {"teapot", "Glass teapot", 2950}, {"mug", "Stoneware mug", 1200},
	{"grinder", "Coffee grinder", 8900}, {"sencha", "Sencha, 100 g", 950}, {"espresso", "Espresso beans, 1 kg", 2400},
	{"filter", "Paper filters", 450}, {"scale", "Kitchen scale", 3500},
}

type order struct {
	Order      string  `json:"order"`
	Customer   string  `json:"customer"`
	City       string  `json:"city"`
	Product    product `json:"product"`
	Quantity   int     `json:"quantity"`
	TotalCents int     `json:"total_cents"`
}

func oneOf(choices ...string) string { return choices[rand.IntN(len(choices))] }

func newOrder(number int64) order {
	o := order{
		Order: fmt.Sprint("order-", number), Customer: fmt.Sprint("customer-", 1+rand.IntN(80)),
		City:    oneOf("Lisbon", "Zürich", "Kraków", "Osaka", "Toronto", "Nairobi", "São Paulo"),
		Product: products[rand.IntN(len(products))], Quantity: 1 + rand.IntN(3),
	}
	o.TotalCents = o.Quantity * o.Product.PriceCents
	return o
}

type fields = map[string]any

func newRecord(topic, key string, value any, headers ...kgo.RecordHeader) *kgo.Record {
	text, _ := json.Marshal(value) // strings and numbers always encode
	return &kgo.Record{Topic: topic, Key: []byte(key), Value: text, Headers: headers}
}

func header(name, value string) kgo.RecordHeader {
	return kgo.RecordHeader{Key: name, Value: []byte(value)}
}

func headerOf(r *kgo.Record, name string) string {
	for _, h := range r.Headers {
		if h.Key == name {
			return string(h.Value)
		}
	}
	return ""
}

// produce writes records, and waits until they are acknowledged or ctx ends. ProduceSync could wait
// forever: a client whose context has ended keeps its buffered records until it is closed.
func produce(ctx context.Context, client *kgo.Client, records []*kgo.Record) error {
	var first kgo.FirstErrPromise
	for _, r := range records {
		client.Produce(ctx, r, first.Promise())
	}
	if err := client.Flush(ctx); err != nil {
		return err
	}
	return first.Err()
}

// storefront writes orders, clicks and emails. Order numbers continue after the orders already
// written to the topic.
func (s *Shop) storefront(ctx context.Context, opts []kgo.Opt) error {
	client, err := kgo.NewClient(opts...)
	if err != nil {
		return err
	}
	defer client.Close()
	ends, err := kadm.NewClient(client).ListEndOffsets(ctx, Orders)
	if err = errors.Join(err, ends.Error()); err != nil {
		return err
	}
	number, at := int64(firstNumber), time.Now()
	ends.Each(func(end kadm.ListedOffset) { number += end.Offset })
	if number == firstNumber {
		at = at.Add(-history)
	}
	for {
		var records []*kgo.Record
		for now := time.Now(); !at.After(now); at, number = at.Add(rand.N(2*orderEvery)), number+1 {
			if now.Sub(at) > 2*history { // the machine was suspended: do not make up for all the lost time
				at = now
			}
			records = append(records, visit(newOrder(number), at)...)
		}
		if err := produce(ctx, client, records); err != nil {
			return err
		}
		if !clock.Sleep(ctx, clock.System{}, time.Until(at)) {
			return nil
		}
	}
}

// visit returns the clicks that lead to an order, the order, and its emails.
func visit(o order, at time.Time) (records []*kgo.Record) {
	for range rand.IntN(2*clicksPerOrder + 1) {
		records = append(records, newRecord(Clicks, o.Customer, fields{
			"customer": o.Customer, "page": "/products/" + products[rand.IntN(len(products))].SKU,
			"device": oneOf("phone", "phone", "laptop", "tablet"),
		}))
	}
	records = append(records, newRecord(Orders, o.Order, o, header("channel", oneOf("web", "app"))))
	records = append(records, emails(o, at)...)
	for _, r := range records {
		r.Timestamp = at
	}
	return records
}

// bill turns each order into exactly one payment. Some transactions abort, and are repeated.
func (s *Shop) bill(ctx context.Context, opts []kgo.Opt) error {
	session, err := kgo.NewGroupTransactSession(append(opts, kgo.ConsumerGroup("shop.billing"), kgo.ConsumeTopics(Orders),
		kgo.TransactionalID("shop.payment-service"), kgo.TransactionTimeout(20*time.Second))...)
	if err != nil {
		return err
	}
	defer session.Close()
	for n := 1; ; n++ {
		fetches := session.PollFetches(ctx)
		if err := errors.Join(fetches.Err(), session.Begin()); err != nil {
			return err
		}
		var payments []*kgo.Record
		for r := range fetches.RecordsAll() {
			var o order
			if json.Unmarshal(r.Value, &o) != nil || o.Order == "" {
				continue // the record comes from a user, not from the demo
			}
			status := "PAID"
			if strings.HasSuffix(o.Order, "13") {
				status = "DECLINED"
			}
			payment := newRecord(Payments, o.Order, fields{
				"order": o.Order, "customer": o.Customer, "amount_cents": o.TotalCents, "status": status,
				"method": oneOf("card", "card", "transfer", "voucher"),
			}, header("status", status), header("sku", o.Product.SKU), header("city", o.City))
			if err := s.encode(payment); err != nil {
				return err
			}
			payments = append(payments, payment)
		}
		produced := produce(ctx, session.Client(), payments)
		if _, err := session.End(ctx, kgo.TransactionEndTry(produced == nil && n%50 != 0)); err != nil || produced != nil {
			return errors.Join(produced, err)
		}
	}
}

// ship sends off the orders that are paid, and reports the stock.
func (s *Shop) ship(ctx context.Context, opts []kgo.Opt) error {
	client, err := kgo.NewClient(append(opts, kgo.ConsumerGroup("shop.shipping"), kgo.ConsumeTopics(Payments),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.DisableAutoCommit())...)
	if err != nil {
		return err
	}
	defer client.Close()
	for {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return err
		}
		var records []*kgo.Record
		for r := range fetches.RecordsAll() {
			if headerOf(r, "status") != "PAID" {
				continue
			}
			shipment := newRecord(Shipments, string(r.Key), fields{
				"order": string(r.Key), "carrier": oneOf("post", "courier", "bicycle"), "city": headerOf(r, "city"),
				"weight_grams": 100 + rand.IntN(2000),
			})
			if err := s.encode(shipment); err != nil {
				return err
			}
			number, _ := strconv.Atoi(strings.TrimPrefix(string(r.Key), "order-"))
			sku := headerOf(r, "sku")
			records = append(records, shipment, newRecord(Stock, sku, fields{"sku": sku, "available": 500 - number%480}))
		}
		if err := produce(ctx, client, records); err != nil {
			return err
		}
		_ = client.CommitUncommittedOffsets(ctx) // fails during a rebalance; the next commit makes up for it
	}
}

// analyze reads clicks more slowly than they arrive, so that one group has a lag.
func (s *Shop) analyze(ctx context.Context, opts []kgo.Opt) error {
	client, err := kgo.NewClient(append(opts, kgo.ConsumerGroup("shop.analytics"), kgo.ConsumeTopics(Clicks),
		kgo.DisableAutoCommit())...)
	if err != nil {
		return err
	}
	defer client.Close()
	for {
		fetches := client.PollRecords(ctx, 5*analyticsPace)
		if err := fetches.Err(); err != nil {
			return err
		}
		records := fetches.Records()
		_ = client.CommitRecords(ctx, records...) // fails during a rebalance; the next commit makes up for it
		if len(records) > 0 && time.Since(records[0].Timestamp) < analyticsLag {
			clock.Sleep(ctx, clock.System{}, time.Duration(len(records))*time.Second/analyticsPace)
		}
	}
}

package demo

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/node/admin"
)

// The share group Mailer reads the topic Emails, and its dead letters go to DeadEmails.
const (
	Mailer     = "shop.mailer"
	DeadEmails = "dlq.shop.emails"
)

const (
	notBefore   = "not-before" // the header with the time at which an email is due
	reviewAfter = 2 * time.Minute
	emailTime   = 300 * time.Millisecond // how long delivering a batch of emails takes
)

type email struct {
	To      string `json:"to"`
	Subject string `json:"subject"`
}

// emails returns the receipt of an order, and for some orders a later request for a review. A few
// customers have an address that does not work.
func emails(o order, at time.Time) []*kgo.Record {
	to := o.Customer + "@example.com"
	switch {
	case strings.HasSuffix(o.Order, "07"):
		to = o.Customer
	case strings.HasSuffix(o.Order, "42"):
		to = o.Customer + "@full.example.com"
	}
	records := []*kgo.Record{newRecord(Emails, o.Customer, email{to, "Your " + o.Product.Name})}
	if o.Quantity == 3 {
		records = append(records, newRecord(Emails, o.Customer, email{to, "How do you like it?"},
			header(notBefore, fmt.Sprint(at.Add(reviewAfter).UnixMilli()))))
	}
	return records
}

// setUpQueue is not a part of setUp, so that the other services also run in a cluster whose level
// is too low for share groups.
func setUpQueue(ctx context.Context, opts []kgo.Opt) error {
	client, err := kgo.NewClient(opts...)
	if err != nil {
		return err
	}
	defer client.Close()
	keys := map[string]*string{config.DeadLetterEnableKey: new("true"), "retention.ms": new("86400000"), "segment.ms": new("3600000")}
	if _, err := kadm.NewClient(client).CreateTopic(ctx, 1, -1, keys, DeadEmails); err != nil && !errors.Is(err, kerr.TopicAlreadyExists) {
		return fmt.Errorf("create topic %s: %w", DeadEmails, err)
	}
	return admin.Over(client).SetConfig(ctx, admin.Group, Mailer, map[string]*string{
		config.ResetKey: new("earliest"), config.DeadLetterTopicKey: new(DeadEmails), config.DeadLetterCopyKey: new("true"),
		"chronik.share.not.before.header": new(notBefore), "chronik.share.backoff.ms": new("5000"), "share.delivery.count.limit": new("3"),
	})
}

// mail works on a queue. It rejects an email without a valid address, and releases one for a full
// mailbox until the delivery limit is reached. Some others succeed only after a backoff.
func (s *Shop) mail(ctx context.Context, opts []kgo.Opt) error {
	if err := setUpQueue(ctx, opts); err != nil {
		return err
	}
	client, err := kgo.NewClient(append(opts, kgo.ShareGroup(Mailer), kgo.ConsumeTopics(Emails))...)
	if err != nil {
		return err
	}
	defer client.Close()
	for {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return err
		}
		clock.Sleep(ctx, clock.System{}, emailTime)
		for r := range fetches.RecordsAll() {
			var e email
			switch {
			case json.Unmarshal(r.Value, &e) != nil || !strings.Contains(e.To, "@"):
				client.MarkAcks(kgo.AckReject, r)
			case strings.Contains(e.To, "@full.") || rand.IntN(20) == 0:
				client.MarkAcks(kgo.AckRelease, r)
			default:
				client.MarkAcks(kgo.AckAccept, r)
			}
		}
	}
}

package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/IBM/sarama"
	"github.com/segmentio/kafka-go"
)

var (
	library, brokers = os.Args[1], strings.Split(os.Args[2], ",")
	producer         sarama.SyncProducer
)

func main() {
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		if results, err := run(strings.Fields(lines.Text())); err != nil {
			fmt.Println("error", strings.ReplaceAll(err.Error(), "\n", " "))
		} else {
			fmt.Println("ok", strings.Join(results, " "))
		}
	}
}

func run(words []string) ([]string, error) {
	switch words[0] {
	case "open":
		return nil, open(words[1], words[2], words[3])
	case "send":
		return send(words[1], words[2:])
	case "begin":
		return nil, producer.BeginTxn()
	case "commit":
		return nil, producer.CommitTxn()
	case "abort":
		return nil, producer.AbortTxn()
	case "close":
		return nil, producer.Close()
	}
	count, err := strconv.Atoi(words[3])
	if err != nil {
		return nil, err
	}
	if library == "kafka-go" {
		return consumeWithKafkaGo(words[1], words[2], count)
	}
	return consume(words[1], words[2], count)
}

func open(mode, codec, name string) (err error) {
	c := sarama.NewConfig()
	c.Producer.Return.Successes = true
	if err := c.Producer.Compression.UnmarshalText([]byte(codec)); err != nil {
		return err
	}
	if mode != "plain" {
		c.Producer.Idempotent, c.Producer.RequiredAcks, c.Net.MaxOpenRequests = true, sarama.WaitForAll, 1
	}
	if mode == "transactional" {
		c.Producer.Transaction.ID = name
	}
	producer, err = sarama.NewSyncProducer(brokers, c)
	return err
}

func send(topic string, ids []string) (offsets []string, _ error) {
	var messages []*sarama.ProducerMessage
	for _, id := range ids {
		messages = append(messages, &sarama.ProducerMessage{
			Topic: topic, Key: sarama.StringEncoder("key"), Value: sarama.StringEncoder(id + strings.Repeat(" ", 100)),
			Headers: []sarama.RecordHeader{{Key: []byte("id"), Value: []byte(id)}},
		})
	}
	err := producer.SendMessages(messages)
	if failed, ok := errors.AsType[sarama.ProducerErrors](err); ok {
		return nil, failed[0]
	}
	for _, m := range messages {
		offsets = append(offsets, fmt.Sprint(m.Offset))
	}
	return offsets, err
}

type handler struct {
	values []string
	count  int
}

func (*handler) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (*handler) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (h *handler) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for m := range claim.Messages() {
		session.MarkMessage(m, "")
		if h.values = append(h.values, strings.TrimSpace(string(m.Value))); len(h.values) == h.count {
			break
		}
	}
	session.Commit()
	return nil
}

func consume(topic, group string, count int) ([]string, error) {
	c := sarama.NewConfig()
	c.Consumer.Offsets.Initial = sarama.OffsetOldest
	g, err := sarama.NewConsumerGroup(brokers, group, c)
	if err != nil {
		return nil, err
	}
	h := &handler{count: count}
	err = g.Consume(context.Background(), []string{topic}, h)
	return h.values, errors.Join(err, g.Close())
}

func consumeWithKafkaGo(topic, group string, count int) (values []string, _ error) {
	r := kafka.NewReader(kafka.ReaderConfig{Brokers: brokers, Topic: topic, GroupID: group, MaxWait: time.Second})
	for len(values) < count {
		m, err := r.ReadMessage(context.Background())
		if err != nil {
			return nil, errors.Join(err, r.Close())
		}
		values = append(values, strings.TrimSpace(string(m.Value)))
	}
	return values, r.Close()
}

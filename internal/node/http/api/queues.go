package api

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"chronik/internal/base/kafka"
)

// RecordPlace names a record.
type RecordPlace struct {
	Topic     string       `json:"topic"`
	Partition int32        `json:"partition"`
	Offset    kafka.Offset `json:"offset"`
}

func (p RecordPlace) String() string { return fmt.Sprintf("%s/%d@%d", p.Topic, p.Partition, p.Offset) }

// ParseRecordPlace parses the result of [RecordPlace.String].
func ParseRecordPlace(text string) (RecordPlace, error) {
	name, digits, _ := strings.Cut(text, "@")
	topic, partition, err := ParseTopicOrPartition(name)
	offset, offsetErr := strconv.ParseUint(digits, 10, 63)
	if err != nil || offsetErr != nil || topic == "" || partition < 0 {
		return RecordPlace{}, errors.New("want TOPIC/PARTITION@OFFSET, for example jobs/0@17")
	}
	return RecordPlace{topic, partition, kafka.Offset(offset)}, nil
}

// QueueChange is the body of PATCH /v1/queues/{group}.
type QueueChange struct {
	Skip string `json:"skip"` // the record that the share group gives up, as TOPIC/PARTITION@OFFSET
}

// SkippedRecord is a record that a share group gives up on request, as it was just before.
type SkippedRecord struct {
	RecordPlace
	State      string     `json:"state"`          // waiting, locked or delayed
	Deliveries int16      `json:"deliveries"`     // including one in progress
	Lock       *QueueLock `json:"lock,omitempty"` // only in the state locked
	Due        *time.Time `json:"due,omitempty"`  // the earliest end of the delay; only in the state delayed
	// DeadLetter says that the group has a dead-letter topic, where the record gets a letter.
	DeadLetter bool `json:"dead_letter"`
	// DeadLettersFail says that this topic is missing, or that letters cannot be written to it.
	DeadLettersFail bool `json:"dead_letters_fail,omitempty"`
}

// Effects returns sentences about the record, and about what follows from its skip.
func (s *SkippedRecord) Effects() []string {
	state := delivered(s.Deliveries)
	switch s.State {
	case ReaderLocked:
		state = fmt.Sprintf("delivery %d is held by %s, which may still process the record; its acknowledgement is ignored", s.Deliveries, s.Lock.Who())
	case ReaderDelayed:
		state += "; not due before " + utcText(*s.Due)
	}
	if s.DeadLettersFail {
		return []string{state, "the dead-letter topic is missing or refuses letters; the record holds the queue up until its letter is written"}
	} else if s.DeadLetter {
		return []string{state, "the record counts as dead and gets a dead letter, from which a retry can send it again"}
	}
	return []string{state, "the record counts as dead; the group has no dead-letter topic, so only a reset delivers it again"}
}

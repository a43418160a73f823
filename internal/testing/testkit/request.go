package testkit

import (
	"reflect"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// FullRequest returns a request of an API in which all fields are set: every topic name is topic,
// every other string is other, every topic ID is id, and every list has one element. With an ID,
// topic names are null.
func FullRequest(key int16, topic, other string, id [16]byte) kmsg.Request {
	req := kmsg.RequestForKey(key)
	(&filler{topic, other, id}).fill(reflect.ValueOf(req).Elem(), false)
	switch r := req.(type) {
	case *kmsg.ProduceRequest:
		r.Acks, r.TransactionID = 1, nil
	case *kmsg.DescribeConfigsRequest:
		r.Resources[0].ResourceType, r.Resources[0].ConfigNames = kmsg.ConfigResourceTypeTopic, nil
	case *kmsg.AlterConfigsRequest:
		r.Resources[0].ResourceType = kmsg.ConfigResourceTypeTopic
	case *kmsg.IncrementalAlterConfigsRequest:
		r.Resources[0].ResourceType = kmsg.ConfigResourceTypeTopic
	case *kmsg.ListOffsetsRequest:
		r.ReplicaID = -1
	case *kmsg.FetchRequest:
		r.ReplicaID, r.ReplicaState.ID, r.SessionEpoch, r.ForgottenTopics, r.MaxBytes = -1, -1, -1, nil, 1<<20
		r.Topics[0].Partitions[0].ReplicaDirectoryID = [16]byte{} // of followers
	case *kmsg.CreateACLsRequest:
		c := &r.Creations[0]
		c.ResourceType, c.Principal, c.Operation, c.PermissionType = kmsg.ACLResourceTypeTopic, "User:"+
			other, kmsg.ACLOperationRead, kmsg.ACLPermissionTypeAllow
	case *kmsg.DescribeACLsRequest:
		r.ResourceType, r.Operation, r.PermissionType = kmsg.ACLResourceTypeTopic, kmsg.ACLOperationRead, kmsg.ACLPermissionTypeAllow
	case *kmsg.DeleteACLsRequest:
		f := &r.Filters[0]
		f.ResourceType, f.Operation, f.PermissionType = kmsg.ACLResourceTypeTopic, kmsg.ACLOperationRead, kmsg.ACLPermissionTypeAllow
	case *kmsg.StreamsGroupHeartbeatRequest:
		none := []kmsg.TaskIDs{}
		r.MemberEpoch, r.InstanceID, r.RebalanceTimeoutMillis, r.TaskOffsets, r.TaskEndOffsets = 0, nil, 60_000, nil, nil
		r.ActiveTasks, r.StandbyTasks, r.WarmupTasks = none, none, none
		r.Topology = &kmsg.StreamsGroupHeartbeatRequestTopology{
			Subtopologies: []kmsg.StreamsGroupHeartbeatRequestTopologySubtopology{{SubtopologyID: "0", SourceTopics: []string{topic}}},
		}
	case *kmsg.ListTransactionsRequest:
		r.StateFilters, r.TransactionalIDPattern = nil, nil
	case *kmsg.ListGroupsRequest:
		r.StatesFilter, r.TypesFilter = nil, nil
	}
	return req
}

type filler struct {
	topic, other string
	id           [16]byte
}

// fill sets all fields. ofTopic means that a string is the name of a topic.
func (f *filler) fill(v reflect.Value, ofTopic bool) {
	name := f.other
	if ofTopic {
		name = f.topic
	}
	if d := v.Addr().MethodByName("Default"); v.Kind() == reflect.Struct && d.IsValid() {
		d.Call(nil)
	}
	switch v.Kind() {
	case reflect.Struct:
		for i := range v.NumField() {
			switch field := v.Type().Field(i); {
			case field.Name == "Version" || field.Name == "UnknownTags":
			case strings.HasPrefix(field.Name, "Include"):
				v.Field(i).SetBool(true)
			case field.Name == "Topic" && f.id != [16]byte{} && field.Type.Kind() == reflect.Pointer:
			default:
				f.fill(v.Field(i), strings.Contains(field.Name, "Topic") || field.Name == "ResourceName")
			}
		}
	case reflect.String:
		v.SetString(name)
	case reflect.Array:
		v.Set(reflect.ValueOf(f.id).Convert(v.Type()))
	case reflect.Pointer:
		if v.Type().Elem().Kind() == reflect.String {
			v.Set(reflect.ValueOf(&name))
		}
	case reflect.Slice:
		if v.Type().Elem().Kind() != reflect.Uint8 {
			v.Set(reflect.MakeSlice(v.Type(), 1, 1))
			f.fill(v.Index(0), ofTopic)
		}
	}
}

package kafka

import (
	"errors"
	"fmt"
)

// Error is a protocol error: a code that Kafka clients understand, and a message for people.
//
// The values below have no message. [Error.With] adds one and keeps errors.Is working. Codes:
// https://kafka.apache.org/protocol#protocol_error_codes
type Error struct {
	Code int16
	Name string // Kafka's name, such as NOT_LEADER_OR_FOLLOWER
	Msg  string // what happened, to what, and what to do next; may be empty
}

func (e *Error) Error() string {
	if e.Msg == "" {
		return e.Name
	}
	return e.Name + ": " + e.Msg
}

// Is reports whether target has the same code.
func (e *Error) Is(target error) bool {
	var t *Error
	return errors.As(target, &t) && t.Code == e.Code
}

// With returns a copy of the error with a message.
func (e *Error) With(format string, args ...any) *Error {
	return &Error{Code: e.Code, Name: e.Name, Msg: fmt.Sprintf(format, args...)}
}

// CodeOf returns the code of an error for a response: 0 for nil, UNKNOWN_SERVER_ERROR for an error
// without a code.
func CodeOf(err error) int16 {
	if err == nil {
		return 0
	}
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Code
	}
	return ErrUnknownServerError.Code
}

// Message returns the text for an ErrorMessage field, or nil for nil.
func Message(err error) *string {
	if err == nil {
		return nil
	}
	if e, ok := errors.AsType[*Error](err); ok && e.Msg != "" {
		return &e.Msg
	}
	s := err.Error()
	return &s
}

// ByCode returns the error with a code, nil for code 0, and ErrUnknownServerError for an unknown
// code.
func ByCode(code int16) error {
	if code == 0 {
		return nil
	}
	if e, ok := byCode[code]; ok {
		return e
	}
	return ErrUnknownServerError
}

var byCode = map[int16]*Error{}

func define(code int16, name string) *Error {
	e := &Error{Code: code, Name: name}
	byCode[code] = e
	return e
}

// Kafka's error codes.
var (
	ErrUnknownServerError                 = define(-1, "UNKNOWN_SERVER_ERROR")
	ErrOffsetOutOfRange                   = define(1, "OFFSET_OUT_OF_RANGE")
	ErrCorruptMessage                     = define(2, "CORRUPT_MESSAGE")
	ErrUnknownTopicOrPartition            = define(3, "UNKNOWN_TOPIC_OR_PARTITION")
	ErrInvalidFetchSize                   = define(4, "INVALID_FETCH_SIZE")
	ErrLeaderNotAvailable                 = define(5, "LEADER_NOT_AVAILABLE")
	ErrNotLeaderOrFollower                = define(6, "NOT_LEADER_OR_FOLLOWER")
	ErrRequestTimedOut                    = define(7, "REQUEST_TIMED_OUT")
	ErrBrokerNotAvailable                 = define(8, "BROKER_NOT_AVAILABLE")
	ErrReplicaNotAvailable                = define(9, "REPLICA_NOT_AVAILABLE")
	ErrMessageTooLarge                    = define(10, "MESSAGE_TOO_LARGE")
	ErrStaleControllerEpoch               = define(11, "STALE_CONTROLLER_EPOCH")
	ErrOffsetMetadataTooLarge             = define(12, "OFFSET_METADATA_TOO_LARGE")
	ErrNetwork                            = define(13, "NETWORK_EXCEPTION")
	ErrCoordinatorLoadInProgress          = define(14, "COORDINATOR_LOAD_IN_PROGRESS")
	ErrCoordinatorNotAvailable            = define(15, "COORDINATOR_NOT_AVAILABLE")
	ErrNotCoordinator                     = define(16, "NOT_COORDINATOR")
	ErrInvalidTopic                       = define(17, "INVALID_TOPIC_EXCEPTION")
	ErrRecordListTooLarge                 = define(18, "RECORD_LIST_TOO_LARGE")
	ErrNotEnoughReplicas                  = define(19, "NOT_ENOUGH_REPLICAS")
	ErrNotEnoughReplicasAfterAppend       = define(20, "NOT_ENOUGH_REPLICAS_AFTER_APPEND")
	ErrInvalidRequiredAcks                = define(21, "INVALID_REQUIRED_ACKS")
	ErrIllegalGeneration                  = define(22, "ILLEGAL_GENERATION")
	ErrInconsistentGroupProtocol          = define(23, "INCONSISTENT_GROUP_PROTOCOL")
	ErrInvalidGroupID                     = define(24, "INVALID_GROUP_ID")
	ErrUnknownMemberID                    = define(25, "UNKNOWN_MEMBER_ID")
	ErrInvalidSessionTimeout              = define(26, "INVALID_SESSION_TIMEOUT")
	ErrRebalanceInProgress                = define(27, "REBALANCE_IN_PROGRESS")
	ErrInvalidCommitOffsetSize            = define(28, "INVALID_COMMIT_OFFSET_SIZE")
	ErrTopicAuthorizationFailed           = define(29, "TOPIC_AUTHORIZATION_FAILED")
	ErrGroupAuthorizationFailed           = define(30, "GROUP_AUTHORIZATION_FAILED")
	ErrClusterAuthorizationFailed         = define(31, "CLUSTER_AUTHORIZATION_FAILED")
	ErrInvalidTimestamp                   = define(32, "INVALID_TIMESTAMP")
	ErrUnsupportedSASLMechanism           = define(33, "UNSUPPORTED_SASL_MECHANISM")
	ErrIllegalSASLState                   = define(34, "ILLEGAL_SASL_STATE")
	ErrUnsupportedVersion                 = define(35, "UNSUPPORTED_VERSION")
	ErrTopicAlreadyExists                 = define(36, "TOPIC_ALREADY_EXISTS")
	ErrInvalidPartitions                  = define(37, "INVALID_PARTITIONS")
	ErrInvalidReplicationFactor           = define(38, "INVALID_REPLICATION_FACTOR")
	ErrInvalidReplicaAssignment           = define(39, "INVALID_REPLICA_ASSIGNMENT")
	ErrInvalidConfig                      = define(40, "INVALID_CONFIG")
	ErrNotController                      = define(41, "NOT_CONTROLLER")
	ErrInvalidRequest                     = define(42, "INVALID_REQUEST")
	ErrUnsupportedForMessageFormat        = define(43, "UNSUPPORTED_FOR_MESSAGE_FORMAT")
	ErrPolicyViolation                    = define(44, "POLICY_VIOLATION")
	ErrOutOfOrderSequenceNumber           = define(45, "OUT_OF_ORDER_SEQUENCE_NUMBER")
	ErrDuplicateSequenceNumber            = define(46, "DUPLICATE_SEQUENCE_NUMBER")
	ErrInvalidProducerEpoch               = define(47, "INVALID_PRODUCER_EPOCH")
	ErrInvalidTxnState                    = define(48, "INVALID_TXN_STATE")
	ErrInvalidProducerIDMapping           = define(49, "INVALID_PRODUCER_ID_MAPPING")
	ErrInvalidTransactionTimeout          = define(50, "INVALID_TRANSACTION_TIMEOUT")
	ErrConcurrentTransactions             = define(51, "CONCURRENT_TRANSACTIONS")
	ErrTransactionCoordinatorFenced       = define(52, "TRANSACTION_COORDINATOR_FENCED")
	ErrTransactionalIDAuthorizationFailed = define(53, "TRANSACTIONAL_ID_AUTHORIZATION_FAILED")
	ErrSecurityDisabled                   = define(54, "SECURITY_DISABLED")
	ErrOperationNotAttempted              = define(55, "OPERATION_NOT_ATTEMPTED")
	ErrKafkaStorageError                  = define(56, "KAFKA_STORAGE_ERROR")
	ErrLogDirNotFound                     = define(57, "LOG_DIR_NOT_FOUND")
	ErrSASLAuthenticationFailed           = define(58, "SASL_AUTHENTICATION_FAILED")
	ErrUnknownProducerID                  = define(59, "UNKNOWN_PRODUCER_ID")
	ErrReassignmentInProgress             = define(60, "REASSIGNMENT_IN_PROGRESS")
	ErrDelegationTokenAuthDisabled        = define(61, "DELEGATION_TOKEN_AUTH_DISABLED")
	ErrDelegationTokenNotFound            = define(62, "DELEGATION_TOKEN_NOT_FOUND")
	ErrDelegationTokenOwnerMismatch       = define(63, "DELEGATION_TOKEN_OWNER_MISMATCH")
	ErrDelegationTokenRequestNotAllowed   = define(64, "DELEGATION_TOKEN_REQUEST_NOT_ALLOWED")
	ErrDelegationTokenAuthorizationFailed = define(65, "DELEGATION_TOKEN_AUTHORIZATION_FAILED")
	ErrDelegationTokenExpired             = define(66, "DELEGATION_TOKEN_EXPIRED")
	ErrInvalidPrincipalType               = define(67, "INVALID_PRINCIPAL_TYPE")
	ErrNonEmptyGroup                      = define(68, "NON_EMPTY_GROUP")
	ErrGroupIDNotFound                    = define(69, "GROUP_ID_NOT_FOUND")
	ErrFetchSessionIDNotFound             = define(70, "FETCH_SESSION_ID_NOT_FOUND")
	ErrInvalidFetchSessionEpoch           = define(71, "INVALID_FETCH_SESSION_EPOCH")
	ErrListenerNotFound                   = define(72, "LISTENER_NOT_FOUND")
	ErrTopicDeletionDisabled              = define(73, "TOPIC_DELETION_DISABLED")
	ErrFencedLeaderEpoch                  = define(74, "FENCED_LEADER_EPOCH")
	ErrUnknownLeaderEpoch                 = define(75, "UNKNOWN_LEADER_EPOCH")
	ErrUnsupportedCompressionType         = define(76, "UNSUPPORTED_COMPRESSION_TYPE")
	ErrStaleBrokerEpoch                   = define(77, "STALE_BROKER_EPOCH")
	ErrOffsetNotAvailable                 = define(78, "OFFSET_NOT_AVAILABLE")
	ErrMemberIDRequired                   = define(79, "MEMBER_ID_REQUIRED")
	ErrPreferredLeaderNotAvailable        = define(80, "PREFERRED_LEADER_NOT_AVAILABLE")
	ErrGroupMaxSizeReached                = define(81, "GROUP_MAX_SIZE_REACHED")
	ErrFencedInstanceID                   = define(82, "FENCED_INSTANCE_ID")
	ErrEligibleLeadersNotAvailable        = define(83, "ELIGIBLE_LEADERS_NOT_AVAILABLE")
	ErrElectionNotNeeded                  = define(84, "ELECTION_NOT_NEEDED")
	ErrNoReassignmentInProgress           = define(85, "NO_REASSIGNMENT_IN_PROGRESS")
	ErrGroupSubscribedToTopic             = define(86, "GROUP_SUBSCRIBED_TO_TOPIC")
	ErrInvalidRecord                      = define(87, "INVALID_RECORD")
	ErrUnstableOffsetCommit               = define(88, "UNSTABLE_OFFSET_COMMIT")
	ErrThrottlingQuotaExceeded            = define(89, "THROTTLING_QUOTA_EXCEEDED")
	ErrProducerFenced                     = define(90, "PRODUCER_FENCED")
	ErrResourceNotFound                   = define(91, "RESOURCE_NOT_FOUND")
	ErrDuplicateResource                  = define(92, "DUPLICATE_RESOURCE")
	ErrUnacceptableCredential             = define(93, "UNACCEPTABLE_CREDENTIAL")
	ErrInconsistentVoterSet               = define(94, "INCONSISTENT_VOTER_SET")
	ErrInvalidUpdateVersion               = define(95, "INVALID_UPDATE_VERSION")
	ErrFeatureUpdateFailed                = define(96, "FEATURE_UPDATE_FAILED")
	ErrUnknownTopicID                     = define(100, "UNKNOWN_TOPIC_ID")
	ErrDuplicateBrokerRegistration        = define(101, "DUPLICATE_BROKER_REGISTRATION")
	ErrBrokerIDNotRegistered              = define(102, "BROKER_ID_NOT_REGISTERED")
	ErrInconsistentTopicID                = define(103, "INCONSISTENT_TOPIC_ID")
	ErrInconsistentClusterID              = define(104, "INCONSISTENT_CLUSTER_ID")
	ErrTransactionalIDNotFound            = define(105, "TRANSACTIONAL_ID_NOT_FOUND")
	ErrFetchSessionTopicIDError           = define(106, "FETCH_SESSION_TOPIC_ID_ERROR")
	ErrIneligibleReplica                  = define(107, "INELIGIBLE_REPLICA")
	ErrNewLeaderElected                   = define(108, "NEW_LEADER_ELECTED")
	ErrOffsetMovedToTieredStorage         = define(109, "OFFSET_MOVED_TO_TIERED_STORAGE")
	ErrFencedMemberEpoch                  = define(110, "FENCED_MEMBER_EPOCH")
	ErrUnreleasedInstanceID               = define(111, "UNRELEASED_INSTANCE_ID")
	ErrUnsupportedAssignor                = define(112, "UNSUPPORTED_ASSIGNOR")
	ErrStaleMemberEpoch                   = define(113, "STALE_MEMBER_EPOCH")
	ErrMismatchedEndpointType             = define(114, "MISMATCHED_ENDPOINT_TYPE")
	ErrUnsupportedEndpointType            = define(115, "UNSUPPORTED_ENDPOINT_TYPE")
	ErrUnknownControllerID                = define(116, "UNKNOWN_CONTROLLER_ID")
	ErrUnknownSubscriptionID              = define(117, "UNKNOWN_SUBSCRIPTION_ID")
	ErrTelemetryTooLarge                  = define(118, "TELEMETRY_TOO_LARGE")
	ErrTransactionAbortable               = define(120, "TRANSACTION_ABORTABLE")
	ErrInvalidRecordState                 = define(121, "INVALID_RECORD_STATE")
	ErrShareSessionNotFound               = define(122, "SHARE_SESSION_NOT_FOUND")
	ErrInvalidShareSessionEpoch           = define(123, "INVALID_SHARE_SESSION_EPOCH")
	ErrFencedStateEpoch                   = define(124, "FENCED_STATE_EPOCH")
	ErrDuplicateVoter                     = define(126, "DUPLICATE_VOTER")
	ErrVoterNotFound                      = define(127, "VOTER_NOT_FOUND")
	ErrInvalidRegularExpression           = define(128, "INVALID_REGULAR_EXPRESSION")
	ErrRebootstrapRequired                = define(129, "REBOOTSTRAP_REQUIRED")
	ErrStreamsInvalidTopology             = define(130, "STREAMS_INVALID_TOPOLOGY")
	ErrStreamsInvalidTopologyEpoch        = define(131, "STREAMS_INVALID_TOPOLOGY_EPOCH")
	ErrStreamsTopologyFenced              = define(132, "STREAMS_TOPOLOGY_FENCED")
	ErrShareSessionLimitReached           = define(133, "SHARE_SESSION_LIMIT_REACHED")
)

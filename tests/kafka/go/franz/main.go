// Runs the scenarios with franz-go (kgo and kadm). See checks.Options for usage.
package main

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"tollgate/tests/kafka/checks"
)

var (
	must = checks.Must
	ctx  = context.Background()
)

type franz struct {
	settings []kgo.Opt
	admin    *kadm.Client
}

func main() {
	options := checks.CommandLine()
	settings := []kgo.Opt{kgo.SeedBrokers(options.Bootstrap), kgo.MetadataMinAge(50 * time.Millisecond)}
	if options.TLS != nil {
		settings = append(settings, kgo.DialTLSConfig(options.TLS))
	}
	login := scram.Auth{User: options.User, Pass: options.Password}
	switch options.Mechanism {
	case "PLAIN":
		settings = append(settings, kgo.SASL(plain.Auth{User: options.User, Pass: options.Password}.AsMechanism()))
	case "SCRAM-SHA-256":
		settings = append(settings, kgo.SASL(login.AsSha256Mechanism()))
	case "SCRAM-SHA-512":
		settings = append(settings, kgo.SASL(login.AsSha512Mechanism()))
	}
	client := franz{settings: settings}
	client.admin = kadm.NewClient(client.client())
	checks.Run(client, options)
}

func (f franz) client(more ...kgo.Opt) *kgo.Client {
	client, err := kgo.NewClient(append(slices.Clone(f.settings), more...)...)
	must(err)
	return client
}

func unwrap[T any](response T, err error) T {
	must(err)
	return response
}

func (f franz) Send(topic, codec string, idempotent bool, records []checks.Record) {
	codecs := map[string]kgo.CompressionCodec{"none": kgo.NoCompression(), "gzip": kgo.GzipCompression(),
		"snappy": kgo.SnappyCompression(), "lz4": kgo.Lz4Compression(), "zstd": kgo.ZstdCompression()}
	settings := []kgo.Opt{kgo.ProducerBatchCompression(codecs[codec]), kgo.ProducerLinger(5 * time.Millisecond)}
	if !idempotent {
		settings = append(settings, kgo.DisableIdempotentWrite(), kgo.MaxProduceRequestsInflightPerBroker(1))
	}
	if records[0].Partition != checks.ByKey {
		settings = append(settings, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	}
	client := f.client(settings...)
	defer client.Close()
	sent := []*kgo.Record{}
	for _, record := range records {
		headers := []kgo.RecordHeader{}
		for _, header := range record.Headers {
			headers = append(headers, kgo.RecordHeader{Key: header.Name, Value: header.Value})
		}
		sent = append(sent, &kgo.Record{Topic: topic, Partition: max(record.Partition, 0), Key: record.Key,
			Value: record.Value, Timestamp: time.UnixMilli(record.TimestampMs), Headers: headers})
	}
	must(client.ProduceSync(ctx, sent...).FirstErr())
}

func received(record *kgo.Record) checks.Record {
	headers := []checks.Header{}
	for _, header := range record.Headers {
		headers = append(headers, checks.Header{Name: header.Key, Value: header.Value})
	}
	return checks.Record{Partition: record.Partition, Offset: record.Offset, Key: record.Key,
		Value:       record.Value,
		TimestampMs: record.Timestamp.UnixMilli(), Headers: headers}
}

func (f franz) ReadFrom(topic string, partition int32, offset int64, count int) []checks.Record {
	from := map[string]map[int32]kgo.Offset{topic: {partition: kgo.NewOffset().At(offset)}}
	client := f.client(kgo.ConsumePartitions(from), kgo.FetchMaxWait(200*time.Millisecond))
	defer client.Close()
	records := []checks.Record{}
	for len(records) < count {
		fetches := client.PollRecords(ctx, count-len(records))
		must(fetches.Err())
		fetches.EachRecord(func(record *kgo.Record) { records = append(records, received(record)) })
	}
	return records
}

type member struct {
	client     *kgo.Client
	mutex      sync.Mutex
	partitions map[int32]bool
	leave      context.CancelFunc
	ended      chan bool
}

func (f franz) Join(group, topic string, handle func(checks.Record) bool) checks.Member {
	memberCtx, leave := context.WithCancel(ctx)
	m := &member{partitions: map[int32]bool{}, leave: leave, ended: make(chan bool)}
	owned := func(isOwned bool) func(context.Context, *kgo.Client, map[string][]int32) {
		return func(_ context.Context, _ *kgo.Client, changed map[string][]int32) {
			m.mutex.Lock()
			defer m.mutex.Unlock()
			for _, partition := range changed[topic] {
				m.partitions[partition] = isOwned
			}
		}
	}
	m.client = f.client(kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic), kgo.DisableAutoCommit(),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.SessionTimeout(6*time.Second),
		kgo.HeartbeatInterval(500*time.Millisecond), kgo.FetchMaxWait(200*time.Millisecond),
		kgo.BlockRebalanceOnPoll(),
		kgo.OnPartitionsAssigned(owned(true)), kgo.OnPartitionsRevoked(owned(false)),
		kgo.OnPartitionsLost(owned(false)))
	go m.poll(memberCtx, handle)
	return m
}

// poll consumes until the member leaves. It commits the handled records before the client is closed.
func (m *member) poll(memberCtx context.Context, handle func(checks.Record) bool) {
	defer close(m.ended)
	for memberCtx.Err() == nil {
		fetches := m.client.PollRecords(memberCtx, 20)
		handled := []*kgo.Record{}
		fetches.EachRecord(func(record *kgo.Record) {
			if handle(received(record)) {
				handled = append(handled, record)
			}
		})
		// A commit can fail during a rebalance, in which case the records are redelivered.
		if err := m.client.CommitRecords(ctx, handled...); err != nil && !errors.Is(err, context.Canceled) &&
			!errors.Is(err, kerr.RebalanceInProgress) && !errors.Is(err, kerr.IllegalGeneration) {
			must(err)
		}
		m.client.AllowRebalance()
	}
}

func (m *member) Partitions() []int32 {
	m.mutex.Lock()
	defer m.mutex.Unlock()
	partitions := []int32{}
	for partition := range maps.Keys(m.partitions) {
		if m.partitions[partition] {
			partitions = append(partitions, partition)
		}
	}
	return partitions
}

func (m *member) Close() {
	m.leave()
	<-m.ended
	m.client.CloseAllowingRebalance()
}

func (f franz) Watermarks(topic string, partition int32) (int64, int64) {
	first, _ := unwrap(f.admin.ListStartOffsets(ctx, topic)).Lookup(topic, partition)
	end, _ := unwrap(f.admin.ListEndOffsets(ctx, topic)).Lookup(topic, partition)
	must(errors.Join(first.Err, end.Err))
	return first.Offset, end.Offset
}

func (f franz) OffsetForTime(topic string, partition int32, timestampMs int64) int64 {
	response, _ := unwrap(f.admin.ListOffsetsAfterMilli(ctx, timestampMs, topic)).Lookup(topic, partition)
	must(response.Err)
	return response.Offset
}

func (f franz) CreateTopic(name string, partitions int, configs map[string]string) {
	settings := map[string]*string{}
	for key, value := range configs {
		settings[key] = &value
	}
	must(unwrap(f.admin.CreateTopic(ctx, int32(partitions), 1, settings, name)).Err)
}

func (f franz) RejectsDuplicateTopic(name string) bool {
	_, err := f.admin.CreateTopic(ctx, 1, 1, nil, name)
	return errors.Is(err, kerr.TopicAlreadyExists)
}

func (f franz) AddPartitions(topic string, total int) {
	must(unwrap(f.admin.UpdatePartitions(ctx, total, topic)).Error())
}

func (f franz) DeleteTopic(name string) {
	must(unwrap(f.admin.DeleteTopic(ctx, name)).Err)
}

func (f franz) Topics() []string {
	return unwrap(f.admin.ListTopics(ctx)).Names()
}

func (f franz) PartitionCount(topic string) int {
	details := unwrap(f.admin.ListTopics(ctx, topic))[topic]
	must(details.Err)
	return len(details.Partitions)
}

func (f franz) TopicConfig(topic string) map[string]string {
	found := map[string]string{}
	for _, entry := range unwrap(unwrap(f.admin.DescribeTopicConfigs(ctx, topic)).On(topic, nil)).Configs {
		found[entry.Key] = entry.MaybeValue()
	}
	return found
}

func (f franz) Cluster() ([]int32, int32) {
	metadata := unwrap(f.admin.BrokerMetadata(ctx))
	return metadata.Brokers.NodeIDs(), metadata.Controller
}

func (f franz) Groups() []string {
	return unwrap(f.admin.ListGroups(ctx)).Groups()
}

func (f franz) GroupState(group string) string {
	described := unwrap(f.admin.DescribeGroups(ctx, group))[group]
	must(described.Err)
	return described.State
}

func (f franz) CommitOffset(group, topic string, partition int32, offset int64) {
	offsets := kadm.Offsets{}
	offsets.AddOffset(topic, partition, offset, -1)
	must(f.admin.CommitAllOffsets(ctx, group, offsets))
}

func (f franz) CommittedOffset(group, topic string, partition int32) int64 {
	response, found := unwrap(f.admin.FetchOffsetsForTopics(ctx, group, topic)).Lookup(topic, partition)
	must(response.Err)
	if !found {
		return -1
	}
	return response.At
}

func (f franz) DeleteGroup(group string) {
	must(unwrap(f.admin.DeleteGroup(ctx, group)).Err)
}

func (f franz) Denied() {
	timeoutCtx, cancel := context.WithTimeout(ctx, 15*time.Second)
	defer cancel()
	err := f.client(kgo.RequestRetries(1)).Ping(timeoutCtx)
	checks.True(err != nil, "a wrong password must be rejected")
	if !errors.Is(err, kerr.SaslAuthenticationFailed) {
		must(err)
	}
}

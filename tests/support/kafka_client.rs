//! A blocking Kafka client built on the server's codec. Tests can write raw bytes to its socket.

use super::{Server, wait};
use bytes::Bytes;
use std::{
    io::{self, Read as _, Write as _},
    net::{SocketAddr, TcpStream},
};
use tollgate_protocol::kafka::{
    messages::{
        ApiKey, ErrorCode, Out, Reader, Request, Response,
        offset_commit::{OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic},
        produce::{PartitionProduceData, PartitionProduceResponse, ProduceRequest, TopicProduceData},
        write_request,
    },
    records::{BatchWriter, Compression, NewRecord, Producer},
};

pub(crate) const PRODUCE_VERSION: i16 = 9;

pub(crate) struct KafkaClient {
    pub(crate) socket: TcpStream,
}

impl KafkaClient {
    pub(crate) fn connect(server: &Server) -> KafkaClient {
        KafkaClient::open(server.kafka).expect("the server listens")
    }

    pub(crate) fn open(address: SocketAddr) -> io::Result<KafkaClient> {
        let socket = TcpStream::connect(address)?;
        socket.set_read_timeout(Some(wait::TIMEOUT))?;
        socket.set_nodelay(true)?;
        Ok(KafkaClient { socket })
    }

    /// Sends a request and returns the response. Panics on an I/O or decoding error.
    pub(crate) fn request(&mut self, version: i16, request: &Request) -> Response {
        self.try_request(version, request).unwrap_or_else(|error| panic!("{:?}: {error}", request.api()))
    }

    pub(crate) fn try_request(&mut self, version: i16, request: &Request) -> io::Result<Response> {
        self.socket.write_all(&frame(version, request))?;
        self.receive(request.api(), version)
    }

    /// Reads the next response.
    pub(crate) fn receive(&mut self, api: ApiKey, version: i16) -> io::Result<Response> {
        let frame = self.frame()?;
        let broken = |error: &dyn std::fmt::Display| io::Error::other(error.to_string());
        let flexible_head = api.response_header_version(version) >= 1;
        let mut head = Reader::new(frame.clone(), version, flexible_head);
        head.int32().map_err(|error| broken(&error))?;
        head.tagged_fields().map_err(|error| broken(&error))?;

        let body = frame.slice(frame.len() - head.left()..);
        let mut reader = Reader::new(body, version, api.is_flexible(version));
        Response::read(api, &mut reader).map_err(|error| broken(&error))
    }

    /// Reads the next frame and strips its length prefix.
    pub(crate) fn frame(&mut self) -> io::Result<Bytes> {
        let mut length = [0; 4];
        self.socket.read_exact(&mut length)?;
        let mut frame = vec![0; usize::try_from(i32::from_be_bytes(length)).map_err(io::Error::other)?];
        self.socket.read_exact(&mut frame)?;
        Ok(frame.into())
    }

    /// Sends one batch to one partition with `acks=all`.
    pub(crate) fn produce(&mut self, topic: &str, part: i32, batch: Bytes) -> PartitionProduceResponse {
        let request = produce_request(&[(topic, part, batch)]);
        let Response::Produce(response) = self.request(PRODUCE_VERSION, &request) else {
            panic!("unexpected response type")
        };

        let topic = response.responses.into_iter().next().expect("a response for the topic");
        topic.partition_responses.into_iter().next().expect("a response for the partition")
    }

    /// Commits offsets without joining the group.
    pub(crate) fn commit(&mut self, group: &str, topic: &str, offsets: &[(i32, i64)]) {
        let partitions = offsets.iter().map(|&(partition_index, committed_offset)| {
            OffsetCommitRequestPartition { partition_index, committed_offset, ..Default::default() }
        });
        let topics = OffsetCommitRequestTopic { name: topic.to_string(), partitions: partitions.collect() };
        let group_id = group.to_string();
        let request =
            OffsetCommitRequest { group_id, topics: vec![topics], ..OffsetCommitRequest::default() };

        let Response::OffsetCommit(done) = self.request(5, &Request::OffsetCommit(request)) else {
            panic!("unexpected response type")
        };
        let mut errors = done.topics.iter().flat_map(|topic| &topic.partitions).map(|part| part.error);
        assert!(errors.all(|error| error == ErrorCode::None));
    }

    /// Sends pipelined one-cent recharges for card 1 until `event` causes the node to close the connection.
    /// Returns the number of acknowledged recharges.
    pub(crate) fn recharge_during(mut self, event: impl FnOnce()) -> i64 {
        const IN_FLIGHT: usize = 32;

        let batch = batch(&["1,1,4".to_string()], Compression::None, None);
        let request = frame(PRODUCE_VERSION, &produce_request(&[("RECHARGE", 0, batch.into())]));
        recharge(&mut self, 1, 1);
        self.socket.write_all(&request.repeat(IN_FLIGHT)).expect("the connection is open");

        let producer = std::thread::spawn(move || {
            let mut acknowledged = 1;
            while let Ok(Response::Produce(response)) = self.receive(ApiKey::Produce, PRODUCE_VERSION) {
                acknowledged += i64::from(!response.responses[0].partition_responses[0].error.is_error());
                // The connection may already be closed while responses remain to be read.
                let _ = self.socket.write_all(&request);
            }
            acknowledged
        });

        event();
        wait::until_true(|| producer.is_finished()).expect("the connection ends");
        producer.join().expect("the producer does not panic")
    }

    /// Discards incoming frames and returns whether the server closes the connection before the read timeout.
    pub(crate) fn is_closed_by_server(&mut self) -> bool {
        loop {
            match self.frame() {
                Ok(_) => {}
                Err(error) => {
                    return !matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut);
                }
            }
        }
    }
}

/// Encodes a request, including its length prefix.
pub(crate) fn frame(version: i16, request: &Request) -> Vec<u8> {
    let mut frame = Out::default();
    write_request(&mut frame, version, 7, Some("test"), request).expect("cannot encode the request");
    frame.into_vec()
}

pub(crate) fn produce_request(batches: &[(&str, i32, Bytes)]) -> Request {
    let topic_data = batches.iter().map(|(topic, part, batch)| TopicProduceData {
        name: (*topic).to_string(),
        partition_data: vec![PartitionProduceData { index: *part, records: Some(batch.clone()) }],
    });

    Request::Produce(ProduceRequest {
        transactional_id: None,
        acks: -1,
        timeout_ms: 30_000,
        topic_data: topic_data.collect(),
    })
}

/// Encodes a record batch with the given values.
pub(crate) fn batch(values: &[String], compression: Compression, producer: Option<Producer>) -> Vec<u8> {
    let mut writer = BatchWriter::new();
    for value in values {
        let value = Some(value.as_bytes());
        writer.push(&NewRecord { timestamp_ms: 1000, value, ..NewRecord::default() });
    }
    writer.finish(compression, producer).expect("cannot compress the batch").to_vec()
}

/// Recharges a card at station 1 and asserts success.
pub(crate) fn recharge(client: &mut KafkaClient, card: i32, cents: i32) {
    let batch = batch(&[format!("{card},{cents},1")], Compression::None, None);
    let response = client.produce("RECHARGE", 0, batch.into());
    assert_eq!(response.error, ErrorCode::None, "{response:?}");
}

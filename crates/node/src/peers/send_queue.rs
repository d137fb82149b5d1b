//! The queue of outgoing frames for a peer connection. A sender with a few small frames writes them directly,
//! because waking the transport thread costs more than the write. That thread writes large frames and any
//! that do not fit in the socket buffer.
//!
//! The queue can be used from any thread and never blocks.

use super::link;
use crate::runtime::replication::Network;
use parking_lot::{Mutex, RwLock};
use std::{
    collections::{BTreeMap, VecDeque},
    future::poll_fn,
    io::{self, ErrorKind},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker, ready},
};
use tokio::{io::AsyncWrite, sync::Notify};
use tollgate_cluster::consensus::Frame;
use tollgate_config::limits;
use tollgate_sys::tls::WriteHalf;

/// Frames are coalesced into writes of about this size.
const WRITE_BYTES: usize = 256 << 10;
/// Maximum entry bytes that a sender writes directly. Larger writes go to the transport thread.
const DIRECT_BYTES_MAX: usize = 64 << 10;

/// The two queues of each member: the first for urgent frames, the second for log entries.
#[derive(Default)]
pub struct SendQueues(pub(super) RwLock<BTreeMap<u64, [Arc<SendQueue>; 2]>>);

impl Network for SendQueues {
    fn queue(&self, member: u64, frame: Frame) {
        if let Some([urgent, bulk]) = self.0.read().get(&member) {
            let queue = if frame.is_bulk() { bulk } else { urgent };
            queue.queue(frame);
        }
    }

    fn flush(&self) {
        for queue in self.0.read().values().flatten() {
            queue.flush();
        }
    }
}

#[derive(Default)]
pub(super) struct SendQueue {
    /// `None` while disconnected. Frames are then dropped, because they would be stale after reconnecting.
    frames: Mutex<Option<VecDeque<Frame>>>,
    writer: Mutex<Option<Writer>>,
    /// Wakes [`SendQueue::serve`] when unwritten data remains.
    leftover: Notify,
}

struct Writer {
    socket: WriteHalf,
    bytes: Vec<u8>,
    /// Number of `bytes` already written to the socket.
    written: usize,
}

/// A guard that closes the connection when [`SendQueue::serve`] returns or is canceled.
struct Connection<'a>(&'a SendQueue);

impl Drop for Connection<'_> {
    fn drop(&mut self) {
        *self.0.writer.lock() = None;
        *self.0.frames.lock() = None;
    }
}

impl SendQueue {
    fn queue(&self, frame: Frame) {
        // Raft tolerates lost frames, so a slow peer loses them instead of blocking the sender.
        if let Some(frames) = &mut *self.frames.lock()
            && frames.len() < limits::PEER_FRAMES_WAITING_MAX
        {
            frames.push_back(frame);
        }
    }

    fn flush(&self) {
        let entry_bytes = match &*self.frames.lock() {
            Some(frames) if !frames.is_empty() => frames.iter().map(Frame::entry_bytes).sum::<usize>(),
            _ => return,
        };
        if entry_bytes > DIRECT_BYTES_MAX || !self.try_write() {
            self.leftover.notify_one();
        }
    }

    /// Writes the queued frames without blocking. Returns whether all were written.
    fn try_write(&self) -> bool {
        let Some(mut guard) = self.writer.try_lock() else { return false };
        // An unfinished write belongs to `serve`. Polling here would replace its waker with the no-op one.
        let Some(writer) = guard.as_mut().filter(|writer| writer.bytes.is_empty()) else { return false };
        let outcome = self.poll_write(writer, &mut Context::from_waker(Waker::noop()));
        if let Poll::Ready(Err(_)) = outcome {
            // `serve` finds the writer gone and ends the connection.
            *guard = None;
        }

        matches!(outcome, Poll::Ready(Ok(())))
    }

    /// Writes queued frames. They are dequeued only under the writer lock, which preserves their order.
    fn poll_write(&self, writer: &mut Writer, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Writer { socket, bytes, written } = writer;
        debug_assert!(*written <= bytes.len(), "more bytes were written than buffered");

        let next_frame = || self.frames.lock().as_mut()?.pop_front();
        loop {
            while bytes.len() < WRITE_BYTES
                && let Some(frame) = next_frame()
            {
                link::put_message(bytes, |out| frame.encode(out));
            }

            if bytes.is_empty() {
                return Poll::Ready(Ok(()));
            }

            while *written < bytes.len() {
                match ready!(Pin::new(&mut *socket).poll_write(context, &bytes[*written..]))? {
                    0 => return Poll::Ready(Err(ErrorKind::WriteZero.into())),
                    taken => *written += taken,
                }
            }

            ready!(Pin::new(&mut *socket).poll_flush(context))?;
            *written = 0;
            bytes.clear();
            bytes.shrink_to(8 * WRITE_BYTES);
        }
    }

    /// Attaches the queue to `socket` and writes the frames that senders could not write directly. Runs until
    /// the socket fails.
    pub(super) async fn serve(&self, socket: WriteHalf) -> io::Result<()> {
        let _connection = Connection(self);
        *self.writer.lock() = Some(Writer { socket, bytes: Vec::new(), written: 0 });
        *self.frames.lock() = Some(VecDeque::new());
        loop {
            self.leftover.notified().await;
            // While this is pending, the write buffer is not empty, so no sender polls the socket and
            // replaces the waker.
            let write = poll_fn(|context| match &mut *self.writer.lock() {
                Some(writer) => self.poll_write(writer, context),
                None => Poll::Ready(Err(ErrorKind::BrokenPipe.into())),
            });
            write.await?;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::pin;
    use tokio::io::{AsyncReadExt, DuplexStream, duplex};
    use tollgate_cluster::consensus::Digest;

    fn frame(partition: u8, index: u64) -> Frame {
        Frame::Digest(Digest { partition, index, tables: Vec::new() })
    }

    fn send(queue: &SendQueue, frame: Frame) {
        queue.queue(frame);
        queue.flush();
    }

    async fn receive(socket: &mut DuplexStream) -> Frame {
        let mut bytes = vec![0; socket.read_u32_le().await.unwrap() as usize];
        socket.read_exact(&mut bytes).await.unwrap();
        Frame::decode(&bytes.into()).unwrap()
    }

    fn poll_once<F: Future>(future: Pin<&mut F>) -> Poll<F::Output> {
        future.poll(&mut Context::from_waker(Waker::noop()))
    }

    #[test]
    fn small_frame_is_written_directly_and_write_error_ends_task() {
        let queue = SendQueue::default();
        let (near, mut far) = duplex(1_000);
        send(&queue, frame(0, 1));

        let mut task = pin!(queue.serve(Box::new(near)));
        assert!(poll_once(task.as_mut()).is_pending());

        send(&queue, frame(0, 2));
        assert_eq!(
            poll_once(pin!(receive(&mut far))),
            Poll::Ready(frame(0, 2)),
            "frame 1 predates the connection"
        );

        drop(far);
        send(&queue, frame(0, 3));
        assert!(matches!(poll_once(task), Poll::Ready(Err(_))));
    }

    #[tokio::test]
    async fn concurrent_frames_arrive_intact_and_in_order() {
        const FRAMES_PER_THREAD: u64 = 300;

        for buffer_bytes in [1, 70, 500, 1 << 20] {
            let queue = Arc::new(SendQueue::default());
            let (near, mut far) = duplex(buffer_bytes);
            let served = queue.clone();
            tokio::spawn(async move { served.serve(Box::new(near)).await });

            while queue.frames.lock().is_none() {
                tokio::task::yield_now().await;
            }

            for sender in 0..3 {
                let queue = queue.clone();
                std::thread::spawn(move || {
                    for index in 0..FRAMES_PER_THREAD {
                        send(&queue, frame(sender, index));
                    }
                });
            }

            let mut next = [0; 3];
            while next != [FRAMES_PER_THREAD; 3] {
                let frame = tokio::time::timeout(std::time::Duration::from_secs(60), receive(&mut far));
                let Frame::Digest(digest) = frame.await.unwrap() else { panic!("expected a digest frame") };
                assert_eq!(digest.index, next[usize::from(digest.partition)]);
                next[usize::from(digest.partition)] += 1;
            }
        }
    }
}

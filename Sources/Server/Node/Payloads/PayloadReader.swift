import ApusEventLoop
import ApusJournal
import ApusPrimitives
import ApusTaskLedger
import DequeModule
import Glibc

/// Reads payloads from this node's journal and verifies their checksums. Damage is reported to the journal, which then
/// asks for a snapshot.
final class PayloadReader {
    enum Outcome {
        case read([UInt8])
        case damaged
        /// The payload cannot be read now, which says nothing about the data on disk.
        case unavailable
    }

    private struct Read {
        let reference: PayloadReference
        /// Where an earlier read found damage. A second read must confirm it, because the first may have overlapped a
        /// write to the same disk block.
        var suspectPosition: JournalPosition?
        let completion: (Outcome) -> Void
    }

    private var waiting: Deque<Read> = []  // Bound: `Limits.waitingPayloadReads`.
    /// Bound: `Limits.concurrentPayloadReads` entries.
    private var running: [UInt64: [(read: Read, position: JournalPosition)]] = [:]
    private var lastNumber: UInt64 = 0

    /// Calls `completion` once for each reference.
    func read(
        _ references: [PayloadReference], on queue: isolated OwnedQueue,
        _ completion: @escaping (PayloadReference, Outcome) -> Void
    ) {
        guard waiting.count < Limits.waitingPayloadReads else {
            for reference in references { completion(reference, .unavailable) }
            return
        }
        for reference in references.indexSorted(by: { $0.position < $1.position }) {
            waiting.append(Read(reference: reference) { completion(reference, $0) })
        }
        startReads(on: queue)
    }

    /// Starts disk reads. Tasks mostly run in the order of their submission, so one read often covers many payloads.
    private func startReads(on queue: isolated OwnedQueue) {
        while running.count < Limits.concurrentPayloadReads, let start = waiting.first?.reference.position {
            lastNumber += 1
            var end = start.offset
            while end - start.offset < Limits.payloadReadBytes, let position = waiting.first?.reference.position,
                position.segment == start.segment, (0...Limits.payloadReadGapBytes).contains(position.offset - end)
            {
                let read = waiting.removeFirst()
                running[lastNumber, default: []].append((read, position))
                end = position.offset + read.reference.byteCount
            }
            let finish = queue.node.scheduler.bind { [self, number = lastNumber] result in
                finishRead(number, from: start.offset, result: result, on: queue)
            }
            queue.node.ledgerWriter.onLoop { [end] in
                $0.journal.read(end - start.offset, at: start, completion: finish)
            }
        }
    }

    private func finishRead(
        _ number: UInt64, from start: Int, result: Result<[UInt8]?, SystemError>, on queue: isolated OwnedQueue
    ) {
        for (read, position) in running.removeValue(forKey: number) ?? [] {
            switch result {
            case .success(let range):
                let bytes = Array((range ?? []).dropFirst(position.offset - start).prefix(read.reference.byteCount))
                if read.reference.matches(bytes) {
                    read.completion(.read(bytes))
                } else {
                    repeatOrReportDamage(read, at: position, on: queue)
                }
            case .failure(let error) where error.code == EIO: repeatOrReportDamage(read, at: position, on: queue)
            case .failure(let error):
                queue.node.ignore("cannot read a payload (\(error))", at: .disk, effect: "its task is delayed")
                read.completion(.unavailable)
            }
        }
        startReads(on: queue)
    }

    private func repeatOrReportDamage(_ read: Read, at position: JournalPosition, on queue: isolated OwnedQueue) {
        let (writer, task) = (queue.node.ledgerWriter, read.reference.task)
        guard read.suspectPosition == read.reference.position else {
            return waiting.prepend(
                Read(reference: read.reference, suspectPosition: position, completion: read.completion))
        }
        // A snapshot does not move the payload of a task that has left the ledger.
        guard position.segment >= writer.onLoop({ $0.journal.firstSegment }) else {
            return read.completion(.unavailable)
        }
        writer.onLoop { $0.journal.reportDamage("the payload of task \(task) fails its checksum", at: position) }
        read.completion(.damaged)
    }
}

extension Limits {
    /// The number of disk reads in progress. They share libuv's four threads with the journal's writes.
    static let concurrentPayloadReads = 2
    /// The number of waiting payloads at which further reads fail. Only a stalled disk reaches it.
    static let waitingPayloadReads = 65_536
    /// The size at which a disk read takes no further payloads.
    static let payloadReadBytes = 256 << 10
    /// The largest distance between two payloads of one disk read, in bytes.
    static let payloadReadGapBytes = 32 << 10
}

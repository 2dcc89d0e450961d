import ApusEventLoop
import ApusPrimitives

/// A scheduled event that runs at most once. A timer is pending until its action is taken or it is cancelled.
///
/// `@unchecked`: used only on the simulation thread.
package final class VirtualTimer: ScheduledAction, @unchecked Sendable {
    let kind: Trace.Kind
    let process: VirtualProcess?
    /// For an event that belongs to no process, the index of the affected node, or -1. Used for the trace.
    let node: Int
    let detail: UInt64
    var due: Instant
    /// The total time that the process's machine had slept when the timer was scheduled. If the machine sleeps again,
    /// the timer is delayed by the additional sleep time.
    var suspendedFor = Duration.zero
    private var action: (() -> Void)?
    private unowned let timeline: Timeline

    init(
        _ kind: Trace.Kind, _ process: VirtualProcess?, node: Int = -1, due: Instant, detail: UInt64,
        timeline: Timeline,
        _ action: @escaping () -> Void
    ) {
        self.kind = kind
        self.process = process
        self.node = node
        self.due = due
        self.detail = detail
        self.action = action
        self.timeline = timeline
    }

    var isPending: Bool { action != nil }

    package func cancel() {
        guard action != nil else { return }
        action = nil
        timeline.countCancelledTimer()
    }

    func takeAction() -> (() -> Void)? {
        defer { action = nil }
        return action
    }
}

/// A binary min-heap of timers, ordered by due time and then by insertion order. Cancelled timers stay in the heap
/// until they reach the top or make up more than half of the heap.
struct TimerHeap {
    private struct Entry {
        var due: Int64
        var order: UInt64
        /// The timer, which this entry retains manually.
        var timer: Unmanaged<VirtualTimer>

        static func < (a: Entry, b: Entry) -> Bool { a.due != b.due ? a.due < b.due : a.order < b.order }
    }

    private var entries: [Entry] = []
    private var order: UInt64 = 0
    private var cancelledCount = 0

    mutating func push(_ timer: VirtualTimer, due: Instant) {
        order += 1
        entries.append(Entry(due: due.nanoseconds, order: order, timer: .passRetained(timer)))
        siftUp(from: entries.count - 1)
    }

    mutating func countCancelledTimer() {
        cancelledCount += 1
        if cancelledCount > 256, cancelledCount > entries.count / 2 { _ = removeAll { _ in false } }
    }

    /// Removes and returns the earliest pending timer, or returns nil if no timer is due by `limit`.
    mutating func pop(dueBy limit: Instant) -> VirtualTimer? {
        while let first = entries.first, first.due <= limit.nanoseconds {
            let last = entries.removeLast()
            if !entries.isEmpty {
                entries[0] = last
                siftDown(from: 0)
            }
            let timer = first.timer.takeRetainedValue()
            if timer.isPending { return timer }
            cancelledCount -= 1
        }
        return nil
    }

    /// Removes all cancelled timers and the timers that match `condition`.
    /// - Returns: The removed timers, so that their captures are released only after the heap is consistent again.
    mutating func removeAll(where condition: (VirtualTimer) -> Bool) -> [VirtualTimer] {
        var kept: [Entry] = []
        var dropped: [VirtualTimer] = []
        kept.reserveCapacity(entries.count)
        for entry in entries {
            let isKept = entry.timer._withUnsafeGuaranteedRef { $0.isPending && !condition($0) }
            if isKept { kept.append(entry) } else { dropped.append(entry.timer.takeRetainedValue()) }
        }
        entries = kept
        cancelledCount = 0
        for index in stride(from: entries.count / 2 - 1, through: 0, by: -1) { siftDown(from: index) }
        return dropped
    }

    private mutating func siftUp(from startIndex: Int) {
        entries.withUnsafeMutableBufferPointer { entries in
            let moving = entries[startIndex]
            var hole = startIndex
            while hole > 0 {
                let parent = (hole - 1) / 2
                guard moving < entries[parent] else { break }
                entries[hole] = entries[parent]
                hole = parent
            }
            entries[hole] = moving
        }
    }

    private mutating func siftDown(from startIndex: Int) {
        entries.withUnsafeMutableBufferPointer { entries in
            let moving = entries[startIndex]
            var hole = startIndex
            while true {
                var child = 2 * hole + 1
                guard child < entries.count else { break }
                if child + 1 < entries.count, entries[child + 1] < entries[child] { child += 1 }
                guard entries[child] < moving else { break }
                entries[hole] = entries[child]
                hole = child
            }
            entries[hole] = moving
        }
    }
}

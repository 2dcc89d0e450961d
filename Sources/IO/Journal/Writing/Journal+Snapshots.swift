extension Journal {
    /// Returns whether the journal has grown enough, relative to the live state, to justify a snapshot:
    ///
    ///     bytes on disk > max(2 x live, 2 segments)  and  bytes since the last snapshot > its size / 2
    ///
    /// The first condition keeps disk usage below about three times the live state (the history plus a snapshot in
    /// progress), and a small journal at two segments. A snapshot of L bytes thus follows at least L bytes of history,
    /// so each byte is written about twice. The second condition limits write amplification to three if `liveBytes` is
    /// far too low.
    ///
    /// When the disk is full, a snapshot is needed only if it fits twice into the reserved space and would free at
    /// least one segment. A snapshot is always needed to replace a damaged segment.
    ///
    /// - Parameters:
    ///   - liveBytes: The approximate size of a snapshot.
    ///   - hasShrunk: Whether the live state has become much smaller since the last snapshot, which lifts the second
    ///     condition. Working off a backlog of large payloads frees much space but writes little.
    public func needsSnapshot(liveBytes: Int, hasShrunk: Bool = false) -> Bool {
        if canBeginSnapshot, hasDamagedSegment, !isFull { return true }
        guard canBeginSnapshot, hasShrunk || snapshots.bytesSinceLast > snapshots.lastBytes / 2 else { return false }
        let (twice, overflow) = max(0, liveBytes).multipliedReportingOverflow(by: 2)
        guard !overflow else { return false }
        if isFull, disk.segments.count > 1, twice < reservedBytesLeft { return true }
        return !isFull && disk.bytes > max(twice, 2 * settings.segmentBytes)
    }

    /// Writes a snapshot begin marker, at the start of a new segment if one is prepared.
    ///
    /// The caller then appends its state at its own pace, interleaved with ordinary records, and calls `endSnapshot`.
    /// The journal does not distinguish the two kinds of record. If `isFull` becomes true meanwhile, continue only if
    /// the remaining state fits twice into `reservedBytesLeft`. Otherwise call `abandonSnapshot`, to leave space for
    /// task outcomes.
    ///
    /// - Returns: False if a snapshot is already in progress, superseded segments are still being removed, or the
    ///   journal has failed or is closed.
    public func tryBeginSnapshot() -> Bool {
        guard canBeginSnapshot else { return false }
        snapshots.last += 1
        snapshots.current = SnapshotState.Current(number: snapshots.last)
        enqueue(PendingGroup(.snapshotBegin, begunAt: scheduler.now, snapshot: snapshots.last))
        scheduleNextAction()
        return true
    }

    /// Writes the snapshot's end marker, which is synced under every sync policy. Once the marker is durable, all
    /// segments that precede the snapshot are removed. Does nothing if the journal has failed or is closed, and
    /// otherwise traps if no snapshot is open.
    public func endSnapshot() {
        guard failure == nil, lifecycle == .open else { return }
        guard let current = snapshots.current, !current.isEnding else {
            preconditionFailure("No snapshot is in progress.")
        }
        snapshots.current?.isEnding = true
        enqueue(PendingGroup(.snapshotEnd, begunAt: scheduler.now, snapshot: current.number))
        scheduleNextAction()
    }

    /// Abandons the open snapshot, if any. Its records stay in the journal, without an end marker, until a later
    /// snapshot completes.
    public func abandonSnapshot() { if isSnapshotOpen { snapshots.current = nil } }

    /// Whether a snapshot has begun and has been neither ended nor abandoned.
    public var isSnapshotOpen: Bool { snapshots.current.map { !$0.isEnding } ?? false }

    /// Whether the journal is open, and the last snapshot and the removal of its old segments are over.
    public var canBeginSnapshot: Bool {
        failure == nil && lifecycle == .open && snapshots.current == nil && disk.obsolete.isEmpty
    }

    /// Records that the begin marker of snapshot `number` was written at the end of the active segment.
    func recordBeginMarkerWritten(ofSnapshot number: UInt64) {
        guard snapshots.current?.number == number, let activeSegment = disk.activeSegment else { return }
        snapshots.current?.begin = (activeSegment.number, Int(clamping: counters.bytes))
    }

    /// Completes snapshot `number` once its end marker is durable, and marks the earlier segments for removal.
    func completeDurableSnapshot(number: UInt64) {
        guard let current = snapshots.current, current.number == number, let begin = current.begin else { return }
        snapshots.current = nil
        snapshots.lastBytes = Int(clamping: counters.bytes) - begin.written
        snapshots.bytesSinceLast = 0
        counters.snapshots += 1
        disk.supersedeSegments(before: begin.segment)
        observe(.snapshotEnded(superseded: disk.obsolete.count))
    }
}

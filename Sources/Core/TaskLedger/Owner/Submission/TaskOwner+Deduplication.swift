import ApusPrimitives

/// Deduplication: merges later submissions with the same unique key into a task that has not started.
///
/// A unique key forms a lane, as an ordering key does. The key's home therefore decides alone, and the tasks of the key
/// run one after the other.
///
/// | Last task of the lane | `keep` | `replace` | `append` |
/// | --- | --- | --- | --- |
/// | was never leased | is unchanged | gets the new payload and delay | gets one more element, if it has capacity |
/// | was leased | is unchanged; a new task waits behind it, unless the key is held until the task finishes | a new task waits behind it | a new task waits behind it |
///
/// - An `amended` entry changes the payload or due time of a task without a lease. The response waits for its commit
///   (R5).
/// - A task with a key starts only when its lease is committed, so it starts with every submission that was
///   acknowledged.
/// - The entry that merges a submission also binds the request's idempotency key, or else the request's ID for 30 s. A
///   repeated request therefore changes nothing.
/// - A merge that a former primary could not commit is not adopted, because the request may have been merged into
///   another task since.
extension TaskOwner {
    /// Merges a submission into an existing task with the same unique key, if possible.
    ///
    /// - Parameter id: The ID that the submission would have as a task of its own.
    /// - Returns: The task into which the submission was merged, or nil if it needs its own task.
    mutating func coalesceByUniqueKey(_ spec: TaskSpec, _ id: TaskID, in index: Int, at now: Instant) -> TaskID? {
        guard let unique = spec.unique, let lane = spec.orderingKey else { return nil }
        let last = ledgers[index].primary.state.lastTask(withOrderingKey: lane)
        if let last { ensureRecovered(last, in: index) }
        guard unique.onRepeat != .keep else {
            return coalesceKeepingFirst(last, for: spec, id, lane, in: index, at: now)
        }
        let marker = KeyName(key: "\(TaskSpec.reservedKeyPrefix)taken/\(id)", orderingKey: lane)
        if let earlier = ledgers[index].primary.state.keys[marker] { return earlier.task }
        guard let last,
            var change = ledgers[index].primary.state.tasks.withRecord(last, { $0.amendment(for: spec, at: now) })
                ?? nil
        else { return nil }
        guard change.payload != nil else {
            amendTask(last, change, in: index)
            return nil
        }
        change.binding =
            makeKeyBinding(of: spec, to: last, at: now)
            ?? KeyBinding(
                name: marker, body: BodyDigest(high: 0, low: 0), task: last,
                expiresAt: now + Limits.coalescedRequestRetention)
        amendTask(last, change, in: index)
        return last
    }

    private mutating func coalesceKeepingFirst(
        _ last: TaskID?, for spec: TaskSpec, _ id: TaskID, _ lane: String, in index: Int, at now: Instant
    ) -> TaskID? {
        let unfinished = last.flatMap { ledgers[index].primary.state[$0] }.flatMap {
            $0.mayStillRun(at: now) ? $0 : nil
        }
        let held = ledgers[index].primary.state.keys[Uniqueness.uniqueHolderKey(ofLane: lane)].flatMap {
            $0.expiresAt > now && $0.body != .releasedPeriod ? $0.task : nil
        }
        let kept: TaskID? =
            switch spec.unique?.until {
            case .start, nil: unfinished?.wasNeverLeased == true ? last : nil
            case .end:
                unfinished?.id ?? held.flatMap { spec.isSignal && ledgers[index].mayHaveSignalValue(of: $0) ? $0 : nil }
            case .period: held.flatMap { ledgers[index].primary.state[$0]?.willNeverRun == true ? nil : $0 }
            }
        guard let kept else { return nil }
        var change = Amendment(binding: makeKeyBinding(of: spec, to: kept, at: now))
        if spec.isSignal, let unfinished {
            markSignalAwaited(kept)
            // A signal must last as long as its longest waiter.
            if let expiry = spec.expiry.map({ unfinished.expiry(after: $0, at: now) }),
                unfinished.expires.map({ $0 < expiry.at }) ?? false
            {
                change.expiry = expiry
            }
            // Only the signal's sender chooses a lifetime.
            if spec.resultTTL != Limits.defaultSignalTTLMilliseconds { change.resultTTL = spec.resultTTL }
        }
        // Use an amendment instead of `keysBound`: a new primary adopts `keysBound` from a tail, so the key could name
        // a task that was not adopted.
        if change != Amendment() { amendTask(kept, change, in: index) }
        return kept
    }

    private func makeKeyBinding(of spec: TaskSpec, to task: TaskID, at now: Instant) -> KeyBinding? {
        Acceptance(id: task, spec: spec, at: now).binding
    }
}

extension BodyDigest {
    /// Marks a key with `until: SECONDS` as free, because its task was cancelled or has expired.
    static let releasedPeriod = BodyDigest(high: 0, low: 1)
}

extension TaskRecord {
    var willNeverRun: Bool { status == .cancelled || status == .expired }

    fileprivate var wasNeverLeased: Bool {
        return run == 1 && attempts == 0
    }

    fileprivate func mayStillRun(at now: Instant) -> Bool { !isCancelRequested && expires.map { $0 > now } ?? true }

    /// Returns the amendment that merges a submission into this task, or nil if it cannot be merged. An amendment
    /// without a payload means that this task is full and should start now.
    fileprivate func amendment(for request: TaskSpec, at now: Instant) -> Amendment? {
        guard let own = spec.unique, let wanted = request.unique, own.onRepeat == wanted.onRepeat, wasNeverLeased,
            mayStillRun(at: now)
        else { return nil }
        let immediateStart: Amendment.Start? = due == nil ? nil : .now
        guard own.onRepeat == .append else {
            var start = now + .milliseconds(Int64(request.delay))
            if let limit = own.maxDelayMilliseconds { start = min(start, enqueuedAt + .milliseconds(Int64(limit))) }
            var change = Amendment(
                payload: .replaced(request.payload), start: start > now ? .at(start) : immediateStart,
                expiry: request.expiry.map { expiry(after: $0, at: now) })
            change.removesExpiry = request.expiry == nil && expires != nil
            return change
        }
        let size = own.size ?? UInt32(Limits.appendedPayloads)
        // A submission for an earlier window, from a node with a slow clock, joins this window to preserve the order.
        guard own.count < size, wanted.window <= own.window else { return nil }
        let element = Array(request.payload.dropFirst().dropLast())
        guard spec.payload.count + element.count < Limits.payloadBytes else {
            return immediateStart.map { Amendment(start: $0) }
        }
        var change = Amendment(payload: .appended(element), start: own.count + 1 >= size ? immediateStart : nil)
        // No payload may expire early, so the batch has the latest expiry.
        if let expires {
            change.expiry = request.expiry.map { expiry(after: $0, at: now) }.flatMap { $0.at > expires ? $0 : nil }
            change.removesExpiry = request.expiry == nil
        }
        return change
    }
}

extension Acceptance {
    /// The binding that holds the task's unique key for a fixed period, or nil if the key has no period.
    var periodBinding: KeyBinding? {
        guard case .period(let milliseconds)? = spec.unique?.until, let lane = spec.orderingKey else { return nil }
        return KeyBinding(
            name: Uniqueness.uniqueHolderKey(ofLane: lane), body: BodyDigest(high: 0, low: 0), task: id,
            expiresAt: enqueuedAt + .milliseconds(Int64(clamping: milliseconds)))
    }
}

extension Limits {
    /// How long a merged request without an idempotency key is recognized as a repeat. This is much longer than a node
    /// keeps resending the request.
    static let coalescedRequestRetention = Duration.seconds(30)
}

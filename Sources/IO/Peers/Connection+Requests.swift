import ApusEventLoop
import ApusPrimitives

extension Connection {
    /// The minimum interval between deadline checks, which limits the precision of request timeouts.
    static var deadlineResolution: Duration { .milliseconds(5) }

    // MARK: Outbound requests

    func request(_ frame: Frame, deadline: Instant, _ caller: RequestCaller) {
        let now = links.scheduler.now
        guard let number = requests.add(caller, deadline: deadline, sentAt: isOpen ? now : nil) else {
            return links.completeRequest(caller, .failure(.overloaded), from: self)
        }
        if isOpen { enqueue(.request, number: number, frame) } else { enqueueUntilOpen(number, frame) }
        scheduleDeadlineCheck(by: deadline, now: now)
    }

    func send(_ frame: Frame) { if isOpen { enqueue(.message, number: 0, frame) } else { enqueueUntilOpen(0, frame) } }

    private func enqueueUntilOpen(_ number: UInt32, _ frame: Frame) {
        waiting.append((number, frame))
        waitingBytes += frame.queuedBytes
    }

    /// Sends the frames that were queued before the link opened, except requests that have timed out.
    func sendFramesQueuedBeforeOpen() {
        let now = links.scheduler.now
        for (number, frame) in waiting {
            if number == 0 {
                enqueue(.message, number: 0, frame)
            } else if requests.markSent(number, at: now) {
                enqueue(.request, number: number, frame)
            }
        }
        waiting = []
        waitingBytes = 0
        flush()
    }

    func handleResponse(_ envelope: Envelope) {
        if let entry = requests.takeRequest(number: envelope.number) {
            let remoteError = RemoteError(envelope.frame)
            links.completeRequest(
                entry.caller, remoteError.map { .failure(.refused($0)) } ?? .success(envelope.frame), from: self)
        } else {
            links.linkCounters.lateResponses += 1
        }
    }

    func failPendingRequests(reason end: LinkEnd) {
        deadlineTimer?.timer.cancel()
        deadlineTimer = nil
        waiting = []
        waitingBytes = 0
        for entry in requests.removeAll() {
            let error: PeerError = entry.sentAt == nil ? .unreachable(end) : .linkLost(end)
            links.completeRequest(entry.caller, .failure(error), from: self)
        }
    }

    // MARK: Deadlines

    /// Ensures that deadlines are checked by `deadline`. All requests share one timer, which rarely fires because most
    /// responses arrive in time.
    private func scheduleDeadlineCheck(by deadline: Instant, now: Instant) {
        let at = max(deadline, now + Self.deadlineResolution)
        if let deadlineTimer {
            guard at < deadlineTimer.at else { return }
            deadlineTimer.timer.cancel()
        }
        deadlineTimer = (links.scheduler.schedule(after: at - now) { [self] in expireRequests() }, at)
    }

    private func expireRequests() {
        deadlineTimer = nil
        let now = links.scheduler.now
        for entry in requests.takeExpiredRequests(at: now) {
            if let sentAt = entry.sentAt { silence.recordTimeout(sentAt: sentAt) }
            links.completeRequest(entry.caller, .failure(.timedOut(sent: entry.sentAt != nil)), from: self)
        }
        guard !isEnded else { return }
        var next = requests.earliestDeadline
        if let since = silence.since {
            let end = since + links.tuning.silenceTimeout
            guard now < end else { return close(.silent) }
            next = min(next ?? end, end)
        }
        if let next { scheduleDeadlineCheck(by: next, now: now) }
    }

    // MARK: Inbound requests

    /// Sends the response to an inbound request. A duplicate response, or a response to an expired request, is dropped.
    ///
    /// - Parameter sequence: The value of `inboundRequests.lastSequence` when the request arrived.
    func sendResponse(_ frame: Frame, number: UInt32, sequence: UInt64) {
        guard isOpen, inboundRequests.removeRequest(number: number, sequence: sequence, at: links.scheduler.now) else {
            return
        }
        var frame = frame
        if frame.body.count > Envelope.maxBodyBytes {
            let reason =
                "the response is \(frame.body.count) bytes, which exceeds the limit of \(Envelope.maxBodyBytes)"
            frame = RemoteError(reason, wasExecuted: true).frame
        }
        enqueue(.response, number: number, frame)
        if queuedBytes > links.tuning.queueBytes { close(.violation(.responsesNotRead)) }
    }
}

import ApusEventLoop
import ApusPrimitives

extension Connection {
    /// The minimum interval between deadline checks, which limits the precision of request timeouts.
    static var deadlineResolution: Duration { .milliseconds(5) }

    // MARK: Outbound requests

    func sendRequest(_ frame: Frame, deadline: Instant, caller: RequestCaller) {
        let now = links.scheduler.now
        guard let requestNumber = requests.addRequest(from: caller, deadline: deadline, sentAt: isOpen ? now : nil)
        else {
            return links.completeRequest(of: caller, with: .failure(.overloaded), from: self)
        }
        if isOpen {
            enqueueFrame(kind: .request, requestNumber: requestNumber, frame)
        } else {
            enqueueUntilOpen(requestNumber: requestNumber, frame: frame)
        }
        scheduleDeadlineCheck(by: deadline, now: now)
    }

    func sendMessage(_ frame: Frame) {
        if isOpen {
            enqueueFrame(kind: .message, requestNumber: 0, frame)
        } else {
            enqueueUntilOpen(requestNumber: 0, frame: frame)
        }
    }

    private func enqueueUntilOpen(requestNumber: UInt32, frame: Frame) {
        waiting.append((requestNumber, frame))
        waitingBytes += frame.queuedBytes
    }

    /// Sends the frames that were queued before the link opened, except requests that have timed out.
    func sendFramesQueuedBeforeOpen() {
        let now = links.scheduler.now
        for (requestNumber, frame) in waiting {
            if requestNumber == 0 {
                enqueueFrame(kind: .message, requestNumber: 0, frame)
            } else if requests.markSentIfPending(requestNumber: requestNumber, at: now) {
                enqueueFrame(kind: .request, requestNumber: requestNumber, frame)
            }
        }
        waiting = []
        waitingBytes = 0
        flushOutgoingFrames()
    }

    func completeRequest(withResponse envelope: Envelope) {
        if let entry = requests.takeRequest(number: envelope.number) {
            let remoteError = RemoteError(envelope.frame)
            links.completeRequest(
                of: entry.caller, with: remoteError.map { .failure(.refused($0)) } ?? .success(envelope.frame),
                from: self)
        } else {
            links.linkCounters.lateResponses += 1
        }
    }

    func failPendingRequests(reason end: LinkEnd) {
        deadlineTimer?.timer.cancel()
        deadlineTimer = nil
        waiting = []
        waitingBytes = 0
        for entry in requests.takeAllRequests() {
            let error: PeerError = entry.sentAt == nil ? .unreachable(end) : .linkLost(end)
            links.completeRequest(of: entry.caller, with: .failure(error), from: self)
        }
    }

    // MARK: Deadlines

    /// Schedules a check for expired requests at `deadline`, unless an earlier check is already scheduled. All requests
    /// share one timer, which rarely fires because most responses arrive in time.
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
            if let sentAt = entry.sentAt { silence.recordRequestTimeout(sentAt: sentAt) }
            links.completeRequest(of: entry.caller, with: .failure(.timedOut(sent: entry.sentAt != nil)), from: self)
        }
        guard !isEnded else { return }
        var next = requests.earliestDeadline
        if let since = silence.since {
            let end = since + links.tuning.silenceTimeout
            guard now < end else { return close(reason: .silent) }
            next = min(next ?? end, end)
        }
        if let next { scheduleDeadlineCheck(by: next, now: now) }
    }

    // MARK: Inbound requests

    /// Sends the response to an inbound request. A duplicate response, or a response to an expired request, is dropped.
    ///
    /// - Parameter arrivalSequence: The value of `inboundRequests.lastSequence` when the request arrived.
    func sendResponse(_ frame: Frame, requestNumber: UInt32, arrivalSequence: UInt64) {
        guard isOpen,
            inboundRequests.tryRemoveRequest(
                number: requestNumber, arrivalSequence: arrivalSequence, at: links.scheduler.now)
        else {
            return
        }
        var frame = frame
        if frame.body.count > Envelope.maxBodyBytes {
            let reason =
                "the response is \(frame.body.count) bytes, which exceeds the limit of \(Envelope.maxBodyBytes)"
            frame = RemoteError(reason, wasExecuted: true).frame
        }
        enqueueFrame(kind: .response, requestNumber: requestNumber, frame)
        if queuedBytes > links.tuning.queueBytes { close(reason: .violation(.responsesNotRead)) }
    }
}

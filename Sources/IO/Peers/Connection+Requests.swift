import ApusEventLoop
import ApusPrimitives

extension Connection {
    /// Sweeps are no closer together, and deadlines no more exact.
    static var sweepInterval: Duration { .milliseconds(5) }

    // MARK: The dialler's side

    func request(_ frame: Frame, deadline: Instant, _ asker: Asker) {
        let now = links.scheduler.now
        guard let number = requests.add(asker, deadline: deadline, sentAt: isOpen ? now : nil) else {
            return links.answer(asker, .failure(.overloaded), from: self)
        }
        if isOpen { enqueue(.request, number: number, frame) } else { wait(number, frame) }
        sweepNoLater(than: deadline, now: now)
    }

    func send(_ frame: Frame) { if isOpen { enqueue(.message, number: 0, frame) } else { wait(0, frame) } }

    private func wait(_ number: UInt32, _ frame: Frame) {
        waiting.append((number, frame))
        waitingBytes += frame.queuedBytes
    }

    /// The link has opened: what has been waiting for it leaves, except requests whose time ran out.
    func sendWaiting() {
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

    func answered(_ envelope: Envelope) {
        if let entry = requests.take(envelope.number) {
            let objection = Objection(envelope.frame)
            links.answer(
                entry.asker, objection.map { .failure(.refused($0)) } ?? .success(envelope.frame), from: self)
        } else {
            links.tally.lateAnswers += 1
        }
    }

    func endRequests(_ end: LinkEnd) {
        sweep?.timer.cancel()
        sweep = nil
        waiting = []
        waitingBytes = 0
        for entry in requests.removeAll() {
            let error: PeerError = entry.sentAt == nil ? .unreachable(end) : .linkLost(end)
            links.answer(entry.asker, .failure(error), from: self)
        }
    }

    // MARK: Deadlines

    /// One timer for all requests of the link, due at the earliest deadline: most requests are answered before theirs,
    /// so it seldom fires.
    private func sweepNoLater(than deadline: Instant, now: Instant) {
        let at = max(deadline, now + Self.sweepInterval)
        if let sweep {
            guard at < sweep.at else { return }
            sweep.timer.cancel()
        }
        sweep = (links.scheduler.schedule(after: at - now) { [self] in sweepDeadlines() }, at)
    }

    private func sweepDeadlines() {
        sweep = nil
        let now = links.scheduler.now
        for entry in requests.expire(at: now) {
            if let sentAt = entry.sentAt { silence.expired(sentAt: sentAt) }
            links.answer(entry.asker, .failure(.timedOut(sent: entry.sentAt != nil)), from: self)
        }
        guard !isEnded else { return }
        var next = requests.earliestDeadline
        if let since = silence.since {
            let end = since + links.tuning.silence
            guard now < end else { return close(.silent) }
            next = min(next ?? end, end)
        }
        if let next { sweepNoLater(than: next, now: now) }
    }

    // MARK: The acceptor's side

    /// A second answer to one request goes nowhere, and so does one that nobody waits for any more.
    ///
    /// - Parameter place: what `askedCount` was with the request.
    func answer(_ frame: Frame, number: UInt32, place: UInt64) {
        guard isOpen, unanswered.value(of: number, at: links.scheduler.now) == place else { return }
        unanswered.remove(number)
        var frame = frame
        if frame.body.count > Envelope.longestBody {
            let reason = "the response is \(frame.body.count) bytes, which exceeds the limit of \(Envelope.longestBody)"
            frame = Objection(reason, isCarriedOut: true).frame
        }
        enqueue(.response, number: number, frame)
        if queuedBytes > links.tuning.queueBytes { close(.violation(.answersNotTaken)) }
    }
}

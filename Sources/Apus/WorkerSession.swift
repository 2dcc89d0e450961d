import Foundation
import Logging

/// The work of a worker from its start to its end: asks for tasks, keeps their leases, runs them, and says how they ended.
actor WorkerSession {
    private struct Running {
        let task: String
        let work: Task<Void, Never>
        /// When its attempt is over, though the handler may go on.
        var overAt: ContinuousClock.Instant
        /// Somebody else has the task by now; its handler still takes a slot.
        var isLost = false
        var hasEnded = false
        var isToldStuck = false
    }

    private struct Outcome {
        let lease: String
        let text: Data
        /// Says only that the cluster did not take the real one.
        var isRefusal = false
    }

    private let worker: Worker
    private let card: WorkerCard
    private var logger: Logger { worker.logger }
    /// What one request may bring: less than a node reads, so that one large result does not hold up the others.
    private static let outcomesAtOnce = 100
    private static let bytesAtOnce = 4 << 20
    /// After `shutdownTimeout`, to say what has become of the last tasks.
    private static let lastWords = Duration.seconds(2)
    /// A handler that goes on for longer after its attempt is stuck.
    private static let handlerPatience = Duration.seconds(10)

    /// By lease. What has ended stays until a node has its outcome.
    private var running: [String: Running] = [:]
    private var outcomes: [Outcome] = []
    private var isReporting = false
    private var stopAt: ContinuousClock.Instant?
    private let ending = Flag()
    private var request: Task<Data, any Error>?
    private var telling: Task<Data, any Error>?

    init(of worker: Worker) {
        self.worker = worker
        card = WorkerCard(of: worker)
    }

    func stop() {
        if stopAt == nil {
            let end = ContinuousClock.now + worker.shutdownTimeout
            stopAt = end
            ending.set()
            // A session does not keep to each time limit when a node stands still.
            Task {
                await Task.pause(for: end - .now)
                request?.cancel()
                await Task.pause(for: Self.lastWords)
                telling?.cancel()
            }
        }
        // What may be on its way in an answer is given to others at once: the next request does not name it.
        request?.cancel()
    }

    /// - Throws: `Refused` if the cluster does not take the worker as it is.
    func work() async throws {
        logger.info("worker started", metadata: ["worker": "\(card.name)", "types": "\(worker.handlers.taskTypes)"])
        var pause = Duration.milliseconds(50)
        while true {
            let holding = running.filter { !$0.value.isLost }.map(\.key)
            if let stopAt, holding.isEmpty || .now >= stopAt { return await giveUp(holding) }
            do {
                let answer = try await ask(holding)
                pause = .milliseconds(50)
                for stopped in answer.stop {
                    guard var job = running[stopped.lease] else { continue }
                    job.work.cancel()
                    job.overAt = min(job.overAt, .now)
                    job.isLost = job.isLost || stopped.reason != "cancelled"
                    running[stopped.lease] = job
                }
                for leased in answer.leases { begin(leased) }
            } catch is CancellationError {
                continue
            } catch let error as Refused {
                throw error
            } catch {
                logger.warning("cannot lease tasks; will retry", metadata: ["reason": "\(error)"])
                await Task.pause(for: pause * Double.random(in: 0.5...1))
                pause = min(.seconds(2), pause * 2)
            }
        }
    }

    private func ask(_ holding: [String]) async throws -> LeaseAnswer {
        let room = stopAt == nil ? worker.slots - (running.count - holding.count) : 0
        // A node notices by itself that a slot becomes free, if the outcome is told to the same one.
        let request = try request(holding, room: room, wait: stopAt != nil ? 1 : holding.count >= room ? 5 : 20)
        self.request = request
        defer { self.request = nil }
        return try LeaseAnswer(try await request.value, for: worker.handlers)
    }

    private func request(_ holding: [String], room: Int, wait: Int) throws -> Task<Data, any Error> {
        let wish = LeaseWish(
            worker: card.name, taskTypes: worker.handlers.taskTypes, queues: worker.queues, limit: room, wait: wait,
            leaseSeconds: worker.leaseDuration.seconds, holding: holding)
        let body = try JSONEncoder().encode(wish)
        let headers = ["Apus-Worker": card.text(stuck: countStuck())]
        return Task { [worker] in
            try await worker.nodes.once("POST", "/api/leases", body, headers: headers, within: .seconds(wait + 10))
        }
    }

    /// The cluster takes the worker off its list at once, and what was on its way to it is ready again.
    private func sayGoodbye() async {
        guard let last = try? request([], room: 0, wait: 0) else { return }  // Dropped: texts can always be written.
        let clock = Task {
            await Task.pause(for: Self.lastWords / 2)
            last.cancel()
        }
        _ = await last.result  // Without it the cluster notices by itself, seconds later.
        clock.cancel()
    }

    private func begin(_ leased: LeaseAnswer.Leased) {
        running[leased.lease] = Running(
            task: leased.task.id,
            work: Task { [self] in
                let end = await leased.run(at: worker.nodes, logger, ending: ending)
                running[leased.lease]?.hasEnded = true
                ended(leased.lease, end)
            }, overAt: .now + .seconds(leased.task.timeout))
    }

    /// Nothing can end a handler that does not look whether it is cancelled: the log names it, and lists of workers count it.
    private func countStuck() -> Int {
        let stuck = running.filter { !$0.value.hasEnded && $0.value.overAt + Self.handlerPatience < .now }
        for (lease, job) in stuck where !job.isToldStuck {
            running[lease]?.isToldStuck = true
            logger.error(
                "a handler is still running after its attempt ended, and keeps its slot until it returns",
                metadata: ["task": "\(job.task)"])
        }
        return stuck.count
    }

    // MARK: Outcomes

    private func ended(_ lease: String, _ ending: Ending) {
        outcomes.append(Outcome(lease: lease, text: ending.text(of: lease)))
        guard !isReporting else { return }
        isReporting = true
        Task { await report() }
    }

    /// One at least.
    private func nextOutcomes(upTo limit: Int) -> [Outcome] {
        var bytes = 0
        let fitting = outcomes.prefix(limit).prefix { outcome in
            bytes += outcome.text.count
            return bytes <= Self.bytesAtOnce
        }
        return Array(outcomes.prefix(max(1, fitting.count)))
    }

    /// Tells how attempts ended, as many at once as there are, until somebody has each of them.
    private func report() async {
        var pause = Duration.milliseconds(50)
        var limit = Self.outcomesAtOnce
        while !outcomes.isEmpty {
            let batch = nextOutcomes(upTo: limit)
            let body = Data.array(of: batch.map(\.text))
            let telling = Task { [worker] in
                try await worker.nodes.once("POST", "/api/leases/outcomes", body, headers: [:], within: .seconds(30))
            }
            self.telling = telling
            do {
                let verdicts = try JSONDecoder().decode(VerdictAnswer.self, from: try await telling.value).outcomes
                let settled = Set(verdicts.filter { $0.error == nil }.map(\.lease))
                outcomes.removeAll { settled.contains($0.lease) }
                for lease in settled { running[lease] = nil }
                pause = .milliseconds(50)
                if settled.count == batch.count { continue }
            } catch let error as Refused {
                logger.error("the cluster rejected task results", metadata: ["reason": "\(error)"])
                // One of them is wrong, and the others are not: each of them goes alone.
                if batch.count == 1 { refused(batch[0], error) }
                limit = batch.count == 1 ? Self.outcomesAtOnce : 1
                continue
            } catch {
                logger.warning("cannot report task results; will retry", metadata: ["reason": "\(error)"])
                if let stopAt, .now >= stopAt + Self.lastWords { break }
            }
            await Task.pause(for: pause * Double.random(in: 0.5...1))
            pause = min(.seconds(2), pause * 2)
        }
        isReporting = false
    }

    /// The task has to end all the same, and its slot to become free.
    private func refused(_ outcome: Outcome, _ error: Refused) {
        outcomes.removeFirst()
        guard !outcome.isRefusal else {
            running[outcome.lease] = nil
            return
        }
        let ending = Ending.failed(type: "result_refused", message: error.detail, isRetryable: false, after: nil)
        outcomes.insert(Outcome(lease: outcome.lease, text: ending.text(of: outcome.lease), isRefusal: true), at: 0)
    }

    /// Handlers that do not end in time: their tasks go to others now, and not only when their leases are over.
    private func giveUp(_ holding: [String]) async {
        for lease in holding {
            running[lease]?.work.cancel()
            ended(lease, .released)
        }
        while isReporting { await Task.pause(for: .milliseconds(20)) }
        await sayGoodbye()
        logger.info("worker stopped", metadata: ["worker": "\(card.name)", "left": "\(holding.count)"])
    }
}

import ApusPrimitives
import ApusValueCollector
import Dispatch
import Synchronization
import Testing

@testable import ApusEventLoop

/// An actor that runs on the event loop, like the actors of a node.
actor Counter {
    private let loop: EventLoop
    private(set) var value = 0
    private(set) var log: [Int] = []

    init(loop: EventLoop) { self.loop = loop }

    nonisolated var unownedExecutor: UnownedSerialExecutor { loop.serialExecutor }

    func increment() { value += 1 }
    func appendToLog(_ number: Int) { log.append(number) }
    func isOnLoop() -> Bool { loop.isCurrent }

    /// Hops to another actor of the loop and back. Returns true if this actor was on the loop before and after the
    /// call.
    func staysOnLoop(calling other: Counter) async -> Bool {
        let before = loop.isCurrent
        await other.increment()
        return before && loop.isCurrent
    }
}

struct JobTests {
    @Test func jobsFromOneThreadRunInOrder() async throws {
        try await withLoop { loop in
            let record = ValueCollector<Int>()
            for number in 0..<5000 { loop.execute { record.append(number) } }
            let values = try await record.wait(count: 5000)
            #expect(values == Array(0..<5000))
        }
    }

    @Test func jobsSubmittedBeforeStartRunAfterStart() async throws {
        let loop = try EventLoop(name: "test")
        let record = ValueCollector<Bool>()
        loop.execute { record.append(loop.isCurrent) }
        #expect(record.values == [])
        loop.start()
        #expect(try await record.wait(count: 1) == [true])
        await loop.shutdown()
    }

    @Test func noWakeUpIsLostWithManySubmittingThreads() async throws {
        try await withLoop { loop in
            let threads = 8
            let jobs = 5000
            let done = Atomic<Int>(0)
            let record = ValueCollector<Int>()
            let last = Mutex([Int](repeating: -1, count: threads))
            for thread in 0..<threads {
                DispatchQueue(label: "\(thread)").async {
                    for number in 0..<jobs {
                        loop.execute {
                            last.withLock { last in
                                if last[thread] != number - 1 { record.append(-1) }
                                last[thread] = number
                            }
                            if done.add(1, ordering: .relaxed).newValue == threads * jobs { record.append(1) }
                        }
                    }
                }
            }
            let values = try await record.wait(count: 1)
            #expect(values == [1])
        }
    }

    /// Submits one job at a time to the idle loop. Without a wake-up, each job would wait for a heartbeat.
    @Test func eachJobWakesIdleLoop() async throws {
        try await withLoop { loop in
            let start = loop.now
            let jobs = 200
            for number in 0..<jobs {
                let result = try await loop.run { number }
                #expect(result == number)
            }
            let elapsed: Duration = loop.now - start
            #expect(elapsed < EventLoop.heartbeatInterval * (jobs / 2))
        }
    }

    /// While jobs remain, the loop must not block on I/O, which would cost one heartbeat per turn.
    @Test func jobsBeyondOneBatchDoNotWaitForHeartbeat() async throws {
        try await withLoop { loop in
            let turns = 100
            let record = ValueCollector<Int>()
            @Sendable func submitNextJob(_ remaining: Int) {
                if remaining == 0 { record.append(0) } else { loop.execute { submitNextJob(remaining - 1) } }
            }
            let start = loop.now
            loop.execute { submitNextJob(turns * 2 * JobQueue.batchSize) }
            try await record.wait(count: 1)
            let elapsed: Duration = loop.now - start
            #expect(elapsed < EventLoop.heartbeatInterval * (turns / 2))
        }
    }

    @Test func jobChainDoesNotStarveTimers() async throws {
        try await withLoop { loop in
            let record = ValueCollector<String>()
            let isStopped = Atomic<Bool>(false)
            @Sendable func submitNextJob() { if !isStopped.load(ordering: .relaxed) { loop.execute(submitNextJob) } }
            loop.execute {
                submitNextJob()
                _ = loop.schedule(after: .milliseconds(5)) {
                    isStopped.store(true, ordering: .relaxed)
                    record.append("timer")
                }
            }
            let values = try await record.wait(count: 1)
            #expect(values == ["timer"])
        }
    }

    @Test func actorsRunOnLoop() async throws {
        try await withLoop { loop in
            let counter = Counter(loop: loop)
            #expect(await counter.isOnLoop())
            await withTaskGroup(of: Void.self) { group in
                for _ in 0..<1000 { group.addTask { await counter.increment() } }
            }
            #expect(await counter.value == 1000)
        }
    }

    @Test func taskWithExecutorPreferenceStaysOnLoop() async throws {
        try await withLoop { loop in
            let first = Counter(loop: loop)
            let second = Counter(loop: loop)
            let task = Task(executorPreference: loop.taskExecutor) {
                var stayedOnLoop = loop.isCurrent
                for _ in 0..<100 {
                    stayedOnLoop = await first.staysOnLoop(calling: second) && stayedOnLoop && loop.isCurrent
                }
                return stayedOnLoop
            }
            #expect(await task.value)
            #expect(await second.value == 100)
        }
    }

    @Test func callbacksCanAssumeIsolationOfLoopActors() async throws {
        try await withLoop { loop in
            let counter = Counter(loop: loop)
            let record = ValueCollector<Int>()
            loop.executeAtEndOfTurn {
                counter.assumeIsolated { $0.appendToLog(1) }
                _ = loop.schedule(after: .zero) { counter.assumeIsolated { $0.appendToLog(2) } }
                _ = loop.schedule(after: .milliseconds(1)) {
                    counter.assumeIsolated { $0.appendToLog(3) }
                    record.append(0)
                }
            }
            try await record.wait(count: 1)
            #expect(await counter.log == [1, 2, 3])
        }
    }

    @Test func isCurrentIsTrueOnlyOnLoopThread() async throws {
        try await withLoop { loop in
            #expect(!loop.isCurrent)
            let other = try EventLoop(name: "other")
            other.start()
            #expect(try await other.run { loop.isCurrent } == false)
            await other.shutdown()
            #expect(try await loop.run { loop.isCurrent })
        }
    }

    /// `assumeIsolated` traps on any other thread, so that a data race cannot go unnoticed.
    @Test func assumingIsolationOffLoopTraps() async throws {
        await #expect(processExitsWith: .failure) {
            let loop = try EventLoop(name: "test")
            loop.start()
            assumeIsolationOnCurrentThread(Counter(loop: loop))
        }
    }
}

/// Calls `assumeIsolated` on the calling thread, even if that is not the loop's thread.
private func assumeIsolationOnCurrentThread(_ counter: Counter) { counter.assumeIsolated { $0.appendToLog(1) } }

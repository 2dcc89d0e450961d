import ApusWebClient
import HTTPTypes
import Testing

@Suite(.timeLimit(.minutes(1))) struct HTTPClientTests {
    /// An executor whose jobs the test runs itself, so that a task can be held between two steps.
    private final class ManualExecutor: TaskExecutor {
        let (jobs, continuation) = AsyncStream<UnownedJob>.makeStream()

        func enqueue(_ job: consuming ExecutorJob) { continuation.yield(UnownedJob(job)) }
        func run(_ job: UnownedJob?) { job?.runSynchronously(on: asUnownedTaskExecutor()) }
    }

    /// An IPv6 socket address is longer than the `sockaddr` that libcurl declares.
    @Test(arguments: ["127.0.0.1", "::1", "::ffff:127.0.0.1"])
    func addressFilterReceivesTheWholeAddress(_ address: String) async throws {
        let client = try HTTPClient(name: "test-client", rule: { _ in "is refused" })
        let url = address.contains(":") ? "http://[\(address)]:1/" : "http://\(address):1/"
        await #expect(throws: TransferError.refused(address: address, reason: "is refused")) {
            try await client.send(OutboundRequest(.get, url, timeout: .seconds(30), maxResponseBytes: 100))
        }
        await client.shutdown()
    }

    /// A new transfer usually gets the memory address of the one that just finished, so the address alone does not
    /// identify a request.
    @Test func cancellingFinishedRequestDoesNotCancelTheNextOne() async throws {
        let client = try HTTPClient(name: "test-client")
        let fast = try await TestServer { _ in .init() }
        @Sendable func errorOfRequest(to url: String) async -> TransferError? {
            do {
                _ = try await client.send(OutboundRequest(.get, url, timeout: .seconds(30), maxResponseBytes: 100))
                return nil
            } catch { return error }
        }
        for _ in 0..<5 {
            let executor = ManualExecutor()
            var jobs = executor.jobs.makeAsyncIterator()
            let finished = Task.detached(executorPreference: executor) {
                await errorOfRequest(to: fast.url)
            }
            executor.run(await jobs.next())
            // The second job is the return from `send`. Until it runs, the cancellation handler stays registered.
            let resumption = await jobs.next()

            let gate = AsyncStream<Never>.makeStream()
            let slow = try await TestServer { _ in
                var response = TestServer.StubResponse()
                response.gate = gate.stream
                return response
            }
            async let next = errorOfRequest(to: slow.url)
            _ = await slow.firstRequest()
            finished.cancel()
            executor.run(resumption)
            #expect(await finished.value == nil)
            // The client handles requests and cancellations in order, so this request ends after the cancellation.
            #expect(await errorOfRequest(to: fast.url) == nil)
            gate.continuation.finish()
            #expect(await next == nil)
            await slow.stop()
        }
        await fast.stop()
        await client.shutdown()
    }
}

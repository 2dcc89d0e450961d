import ApusClientCommands
import ApusHTTPAPI
import ApusNodeCore
import ApusTaskHandlers
import Glibc
import Logging

/// A node and the servers for its clients: from the start until the process is told to end, or the node cannot go on.
///
/// Only who is told to leave, by a signal or by a client, hands over what it has. A node that cannot go on (its journal
/// has failed, its name is taken) is not to be trusted with that: its process ends at once, as if it had been killed, and
/// the others take over.
struct NodeLifecycle {
    let node: Node
    let servers: [APIServer]
    let endpoints: EndpointWorker
    let logger: Logger
    let format: LogFormat

    /// How long a node that leaves waits for what runs and for its ledgers to be taken over. Below the 30 s after which `down`
    /// and most supervisors kill.
    private static let shutdownTimeout = Duration.seconds(25)
    /// The longest time for which a node that has handed everything over keeps its port open.
    private static let loadBalancerDelay = Duration.seconds(4)

    func run() async throws {
        // A node whose clients cannot reach it would join for nothing.
        try await node.start { for server in servers { _ = try await server.start() } }
        let listener = Task { await leaveOnSignal() }
        defer { listener.cancel() }
        let endpointTask = Task { await endpoints.run() }
        _ = await node.waitForStopReason()
        // While it hands over what it owns HTTP still answers: it says that it drains.
        endpointTask.cancel()
        if node.fatalFailure == nil {
            let served = servers.first?.servedRequests
            await node.leave(within: Self.shutdownTimeout) {
                await waitForTrafficToStop(served: served)
                // Peers accept forwarded submissions only from members, so the port closes first.
                for server in servers { await server.shutdown() }
            }
            await endpointTask.value
        }
        if let reason = node.fatalFailure {
            // Not even in good order: a disk that hangs, or a client that waits, must not keep a process alive that others
            // count on to be gone.
            logger.critical("node is exiting after a fatal error", metadata: ["reason": "\(reason)"])
            // Either gives the log a second at most.
            if format == .text { printError("\(node.name) stopped: \(reason)") } else { StandardError.shared.flush() }
            _exit(1)
        }
        await node.stop()
    }

    /// A load balancer needs a few failed health checks to stop sending requests. One that reaches the port just as it closes
    /// fails, and cannot be retried, so a node with traffic keeps forwarding until that traffic ends.
    ///
    /// - Parameter served: the number of requests when the node began to leave.
    private func waitForTrafficToStop(served: UInt64?) async {
        var served = served
        let deadline = ContinuousClock.now + Self.loadBalancerDelay
        while servers.first?.servedRequests != served, ContinuousClock.now < deadline {
            served = servers.first?.servedRequests
            try? await Task.sleep(for: .milliseconds(300))  // Dropped: a cancelled wait only closes the port sooner.
        }
    }

    /// The first SIGTERM or SIGINT makes the node leave in good order; the second ends the process at once, with the exit
    /// code that a shell shows for it.
    private func leaveOnSignal() async {
        var isLeaving = false
        for await number in terminationSignals() {
            if isLeaving { _exit(128 + number) }
            isLeaving = true
            logger.info(
                "received \(number == SIGTERM ? "SIGTERM" : "SIGINT"), shutting down gracefully; send it again to exit immediately"
            )
            node.cancelStopWait()
        }
    }
}

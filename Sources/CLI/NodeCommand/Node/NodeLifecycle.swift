import ApusClientCommands
import ApusEventLoop
import ApusHTTPAPI
import ApusNodeCore
import ApusNodeHost
import ApusSQS
import ApusTaskHandlers
import Glibc
import Logging

/// Runs a node and its HTTP servers from startup until a shutdown request or a fatal error.
///
/// A node hands over its tasks only when a signal or a client requests a shutdown. After a fatal error, such as a
/// failed journal or a duplicate name, its state cannot be trusted. The process then exits immediately, as if it had
/// been killed, and the other nodes take over.
struct NodeLifecycle {
    let host: NodeHost
    let sqsServer: SQSServer?
    let endpoints: EndpointWorker
    let logger: Logger
    let format: LogFormat

    /// The maximum time for which a leaving node keeps its HTTP port open after handing over its tasks, so that a load
    /// balancer can stop sending it requests.
    private static let loadBalancerDelay = Duration.seconds(4)
    private static let shutdownSignals = [repeatableShutdownSignal, SIGTERM, SIGINT]

    private var node: Node { host.node }

    func run() async throws { try await host.run(openListener: { try await sqsServer?.start() }, serveUntilStopped) }

    private func serveUntilStopped() async throws {
        let listener = Task { await shutDownOnTerminationSignal() }
        defer { listener.cancel() }
        let endpointTask = Task { await endpoints.run(shutdownTimeout: NodeHost.shutdownTimeout) }
        _ = await node.waitForStopReason()
        // A new process could not read its settings from a pipe again.
        if node.needsRestart, !SettingFile.hasReadPipe { restartProcess() }
        // Cancelling the endpoint worker does not close the HTTP port. The port stays open while the node hands over
        // its tasks, and reports that the node is draining.
        endpointTask.cancel()
        var handoverFailure: String?
        if node.fatalFailure == nil {
            let servedRequestCount = servedRequests
            handoverFailure = await node.leave(within: NodeHost.shutdownTimeout) {
                await endpointTask.value
                await waitForTrafficToStop(servedRequestCount: servedRequestCount)
                // Close the HTTP port while this node is still a cluster member. The node forwards the submissions that
                // it receives to its peers, and they reject submissions from non-members.
                await host.closeServers()
                await sqsServer?.shutdown()
            }
        }
        if let reason = node.fatalFailure {
            // Exit without a graceful shutdown, which could block on a hung disk or a waiting client. The other nodes
            // expect this process to be gone.
            logger.critical("node is exiting after a fatal error", metadata: ["reason": "\(reason)"])
            // `printError` and `flush` both wait at most one second for the log to be written, so neither can block the
            // exit.
            if format == .text { printError("\(node.name) stopped: \(reason)") } else { StandardError.shared.flush() }
            _exit(1)
        }
        await node.stop()
        if let handoverFailure { throw CommandFailure(handoverFailure, code: 1) }
    }

    /// Replaces this process with a new one that has the same arguments. Returns only if that fails.
    private func restartProcess() {
        logger.warning("restarting to repair the data directory")
        StandardError.shared.flush()
        // Ignored and blocked signals would stay so in the new process, which could then miss a request to stop.
        var none = sigset_t()
        sigemptyset(&none)
        pthread_sigmask(SIG_SETMASK, &none, nil)
        for number in Self.shutdownSignals { signal(number, SIG_DFL) }
        var path = [CChar](repeating: 0, count: Int(PATH_MAX) + 1)
        if readlink("/proc/self/exe", &path, Int(PATH_MAX)) > 0 { execv(path, CommandLine.unsafeArgv) }
    }

    private var servedRequests: UInt64 { (host.servers.first?.servedRequests ?? 0) + (sqsServer?.servedRequests ?? 0) }

    /// Waits until requests stop arriving, for at most `loadBalancerDelay`.
    ///
    /// A load balancer needs a few failed health checks to stop sending requests. A request that reaches the port just
    /// as it closes fails and cannot be retried, so a node with traffic keeps forwarding until that traffic ends.
    ///
    /// - Parameter servedRequestCount: The number of requests served when the node began to leave.
    private func waitForTrafficToStop(servedRequestCount: UInt64) async {
        var servedRequestCount = servedRequestCount
        let deadline = ContinuousClock.now + Self.loadBalancerDelay
        while servedRequests != servedRequestCount, ContinuousClock.now < deadline {
            servedRequestCount = servedRequests
            try? await Task.sleep(for: .milliseconds(300))  // Dropped: a cancelled wait only closes the port sooner.
        }
    }

    /// Starts a graceful shutdown on the first SIGTERM or SIGINT. A second signal exits immediately, with the
    /// conventional code of 128 plus the signal number.
    private func shutDownOnTerminationSignal() async {
        var isLeaving = false
        for await number in terminationSignals(Self.shutdownSignals) {
            if number == repeatableShutdownSignal {
                logger.info("received SIGUSR1, shutting down gracefully")
                node.cancelWaitForStopReason()
                continue
            }
            if isLeaving { _exit(128 + number) }
            isLeaving = true
            logger.info(
                "received \(number == SIGTERM ? "SIGTERM" : "SIGINT"), shutting down gracefully; send it again to exit immediately"
            )
            node.cancelWaitForStopReason()
        }
    }
}

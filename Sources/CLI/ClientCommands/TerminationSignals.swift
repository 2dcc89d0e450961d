import Dispatch
import Glibc

/// The signal that asks a node to shut down gracefully. Unlike a second SIGTERM, it never interrupts a shutdown.
package let repeatableShutdownSignal = SIGUSR1

/// Returns a stream of the given signals as the process receives them.
///
/// After this call, none of them terminates the process, even once the stream is no longer consumed.
package func terminationSignals(_ numbers: [Int32] = [SIGTERM, SIGINT]) -> AsyncStream<Int32> {
    let queue = DispatchQueue(label: "apus.signals")
    return AsyncStream(bufferingPolicy: .bufferingOldest(2)) { continuation in
        for number in numbers {
            // The default action would terminate the process before the dispatch source sees the signal.
            signal(number, SIG_IGN)
            let source = DispatchSource.makeSignalSource(signal: number, queue: queue)
            // The event handler retains its own dispatch source for the lifetime of the process, because a source is
            // cancelled when its last reference is released.
            source.setEventHandler { withExtendedLifetime(source) { _ = continuation.yield(number) } }
            source.resume()
        }
    }
}

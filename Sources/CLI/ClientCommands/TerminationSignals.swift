import Dispatch
import Glibc

/// Returns a stream of the SIGTERM and SIGINT signals that the process receives.
///
/// After this call, neither signal terminates the process, even once the stream is no longer consumed.
package func terminationSignals() -> AsyncStream<Int32> {
    let queue = DispatchQueue(label: "apus.signals")
    return AsyncStream(bufferingPolicy: .bufferingOldest(2)) { continuation in
        for number in [SIGTERM, SIGINT] {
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

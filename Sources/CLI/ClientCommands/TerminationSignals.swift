import Dispatch
import Glibc

/// SIGTERM and SIGINT, one after the other, as they come.
///
/// From the moment it is made, none of them ends the process by itself. When nobody reads any more they stay without effect.
package func terminationSignals() -> AsyncStream<Int32> {
    let queue = DispatchQueue(label: "apus.signals")
    return AsyncStream(bufferingPolicy: .bufferingOldest(2)) { continuation in
        for number in [SIGTERM, SIGINT] {
            // The default would end the process before the source hears of it.
            signal(number, SIG_IGN)
            let source = DispatchSource.makeSignalSource(signal: number, queue: queue)
            // A source that nobody holds is cancelled: its own handler holds it, for as long as the process lives.
            source.setEventHandler { withExtendedLifetime(source) { _ = continuation.yield(number) } }
            source.resume()
        }
    }
}

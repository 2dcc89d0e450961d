package import ApusPrimitives
import Glibc
package import HTTPTypes

/// Parses the `Retry-After` header, given in seconds or as a date (RFC 9110, section 10.2.3). The delay is capped at
/// one day.
package enum RetryAfterHeader {
    package static func parseDelay(from headers: HTTPFields, now: Timestamp) -> Duration? {
        guard let text = headers[.retryAfter] else { return nil }
        let longest = Duration.milliseconds(Int64(Limits.retryAfterMilliseconds))
        // The RFC requires whole seconds, but some servers send fractions.
        if text.utf8.allSatisfy({ (0x30...0x39).contains($0) || $0 == UInt8(ascii: ".") }), let seconds = Double(text) {
            return min(.milliseconds(Int64(min(seconds * 1000, 1e12).rounded(.up))), longest)
        }
        guard let time = Timestamp(httpDate: text, now: now) else { return nil }
        return min(max(time - now, .zero), longest)
    }

    /// The current wall-clock time.
    package static var now: Timestamp {
        var time = timespec()
        clock_gettime(CLOCK_REALTIME, &time)
        return Timestamp(milliseconds: Int64(time.tv_sec) * 1000 + Int64(time.tv_nsec) / 1_000_000)
    }
}

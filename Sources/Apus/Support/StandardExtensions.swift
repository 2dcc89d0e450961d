extension Task where Success == Never, Failure == Never {
    /// Sleeps for `duration`, or until the Swift task is cancelled. The caller checks for cancellation afterward.
    static func sleepUnlessCancelled(for duration: Duration) async {
        _ = try? await sleep(for: duration)  // Dropped: the only error is cancellation.
    }
}

extension SingleValueDecodingContainer {
    /// Decodes the value, or returns nil if it has another type.
    func decodeIfMatching<Value: Decodable>(as type: Value.Type) -> Value? {
        try? decode(type)  // Dropped: a failure means that the value has another type.
    }
}

extension Duration {
    package var seconds: Double { Double(components.seconds) + Double(components.attoseconds) / 1e18 }
}

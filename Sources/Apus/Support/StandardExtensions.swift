extension Task where Success == Never, Failure == Never {
    /// Waits for so long, or until the Swift task is cancelled: whoever calls it looks at that next.
    static func sleepUnlessCancelled(for duration: Duration) async {
        _ = try? await sleep(for: duration)  // Dropped: cancelled is what it may be.
    }
}

extension SingleValueDecodingContainer {
    /// Nil: the value has another type.
    func decodeIfMatching<Value: Decodable>(as type: Value.Type) -> Value? {
        try? decode(type)  // Dropped: that is how the type of a value is found out.
    }
}

extension Duration {
    package var seconds: Double { Double(components.seconds) + Double(components.attoseconds) / 1e18 }
}

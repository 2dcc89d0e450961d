extension SingleValueDecodingContainer {
    /// Decodes the value, or returns nil if it has another type.
    func decodeIfTypeMatches<Value: Decodable>(_ type: Value.Type) -> Value? {
        try? decode(type)  // Dropped: the type mismatch error, which nil reports.
    }
}

extension Duration {
    package var seconds: Double { Double(components.seconds) + Double(components.attoseconds) / 1e18 }
}

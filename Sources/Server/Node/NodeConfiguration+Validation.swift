// The rules for settings that both `apus node` and embedded nodes accept.
extension NodeConfiguration {
    /// The memory limits that an operator may set. A lower limit would leave an idle node almost no room for tasks.
    package static let memoryLimits = (128 << 20)...(64 << 40)

    package static let zoneRule = "up to 63 characters from A-Z a-z 0-9 . _ - : /"

    /// Accepts every Kubernetes label value, and cloud zone names such as `us-east-1a` and `Uocm:PHX-AD-1`.
    package static func isValidZone(_ text: String) -> Bool {
        text.utf8.count <= 63 && text.allSatisfy { $0.isASCII && ($0.isLetter || $0.isNumber || "._-:/".contains($0)) }
    }
}

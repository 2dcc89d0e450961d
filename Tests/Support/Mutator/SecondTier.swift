public import Testing

extension Trait where Self == ConditionTrait {
    /// Keeps plain `swift test` from running a suite that needs optimized code, root or further tools. `scripts/test` selects
    /// every suite with `--filter`.
    public static var secondTier: Self {
        .enabled(
            if: CommandLine.arguments.contains { $0.hasPrefix("--filter") },
            "belongs to the second tier: run scripts/test --rest, or select it with --filter")
    }
}

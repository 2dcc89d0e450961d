import ApusClientCommands
import ApusHTTPAPI
import ApusJournal
import ApusNodeCore
import ApusNodeHost
import ApusPrimitives

/// The syntax of a setting's value: how it is parsed, and how `--print-config` shows it.
struct SettingFormat<Value: Sendable>: Sendable {
    /// The kind of path that the value is. Nil if the value is never a path.
    var pathKind: SettingPathKind?
    /// Parses the input, and reports any problems to the reader. Returns nil if the setting's default applies instead.
    var parse: @Sendable (SettingInput, inout SettingReader) -> Value?
    /// Returns the value in input syntax, without secrets. Nil if there is no value.
    var display: @Sendable (Value) -> String?
    /// A function that formats the value as a number without a unit suffix. Nil for formats that do not show a unit.
    var plainNumber: (@Sendable (Value) -> String)?
}

/// The kind of path that a setting holds. A leading `~` is expanded in both kinds.
enum SettingPathKind {
    /// A file or directory that must exist. Some settings accept the file's contents instead.
    case existing
    /// A directory that the node creates. The path's syntax is checked more strictly, because the node would create a
    /// mistyped directory without any error.
    case createdDirectory
}

extension SettingFormat {
    /// Creates a format whose parser needs only the text.
    ///
    /// - Parameter expected: The description of valid values, for the error message.
    init(
        expected: String, parse: @escaping @Sendable (String) -> Value?,
        display: @escaping @Sendable (Value) -> String? = { "\($0)" }
    ) {
        self.init(
            parse: { input, reader in reader.parseOrReportProblem(input, expectedFormat: expected, with: parse) },
            display: display)
    }

    init(_ syntax: SettingSyntax<Value>, display: @escaping @Sendable (Value) -> String? = { "\($0)" }) {
        self.init(expected: syntax.expected, parse: syntax.parse, display: display)
    }

    /// Creates a format with a fixed set of values. The error for any other value suggests the closest choice.
    init(
        choices: [String], parse: @escaping @Sendable (String) -> Value?,
        display: @escaping @Sendable (Value) -> String?
    ) {
        self.init(
            parse: { input, reader in
                let hint = nearestName(to: input.text, among: choices).map { "; did you mean `\($0)`?" } ?? ""
                return reader.parseOrReportProblem(
                    input, expectedFormat: "one of \(choices.joined(separator: ", "))" + hint, with: parse)
            }, display: display)
    }

    /// This format adapted to an optional field, for a setting whose default is nil.
    var optional: SettingFormat<Value?> {
        SettingFormat<Value?>(
            pathKind: pathKind, parse: { input, reader in parse(input, &reader).map(Optional.some) },
            display: { $0.flatMap(display) })
    }

    /// Returns the format of a comma-separated list. An empty string is an empty list.
    static func listFormat<Element>(
        elementDescription expected: String, parse: @escaping @Sendable (String) -> Element?,
        display: @escaping @Sendable (Element) -> String = { "\($0)" }
    ) -> Self where Value == [Element] {
        Self(
            expected: "a comma-separated list of \(expected)",
            parse: { text in
                let parts = text.split(separator: ",")
                let elements = parts.compactMap { parse($0.trimmed) }
                return elements.count == parts.count ? elements : nil
            }, display: { $0.isEmpty ? nil : $0.map(display).joined(separator: ",") })
    }
}

// MARK: Numbers and choices

extension SettingFormat where Value: BinaryInteger {
    static func integerFormat(in range: ClosedRange<Int>) -> Self { integerFormat(rangeFrom: { _ in range }) }

    /// Returns the format of a number whose range depends on earlier settings.
    static func integerFormat(rangeFrom makeRange: @escaping @Sendable (NodeSettings) -> ClosedRange<Int>) -> Self {
        Self(
            parse: { input, reader in
                let range = makeRange(reader.settings)
                return reader.parseOrReportProblem(
                    input, expectedFormat: "a number from \(range.lowerBound) to \(range.upperBound)"
                ) {
                    Int($0).flatMap { range.contains($0) ? Value($0) : nil }
                }
            }, display: { String($0) })
    }
}

extension SettingFormat<Int> {
    /// Returns the format of a size in bytes, such as `256M`.
    static func byteSizeFormat(in range: ClosedRange<Int>, allowsZero: Bool = false) -> Self {
        let expected = "a size from \(ByteSize.format(range.lowerBound)) to \(ByteSize.format(range.upperBound))"
        var format = Self(
            expected: allowsZero ? "0 or " + expected : expected,
            parse: { ByteSize.parse($0).flatMap { range.contains($0) || allowsZero && $0 == 0 ? $0 : nil } },
            display: { ByteSize.format($0) })
        format.plainNumber = { String($0) }
        return format
    }
}

extension SettingFormat<Int?> {
    /// A memory limit. 0 means no limit, which is stored as nil.
    static var memoryLimit: Self {
        let size = SettingFormat<Int>.byteSizeFormat(in: NodeConfiguration.memoryLimits, allowsZero: true)
        return Self(
            parse: { input, reader in size.parse(input, &reader).map { bytes -> Int? in bytes == 0 ? nil : bytes } },
            display: { size.display($0 ?? 0) }, plainNumber: { String($0 ?? 0) })
    }
}

extension SettingFormat<Duration?> {
    /// A retention period. A number without a unit means days, and 0 means forever, which is stored as nil.
    static var retention: Self {
        let day = Duration.seconds(86_400)
        let range = Duration.seconds(3600)...(day * 36_500)
        var format = Self(
            expected: "0 or a duration from 1h to 36500d, such as 7d",
            parse: { text -> Duration?? in
                guard let period = Duration(argument: text, bareUnit: day) else { return .none }
                if period == .zero { return .some(nil) }
                return range.contains(period) ? .some(period) : .none
            }, display: { ($0 ?? .zero).argumentText })
        format.plainNumber = { period in
            let days = (period ?? .zero).secondsValue / 86_400
            return Int(exactly: days).map { String($0) } ?? String(days)
        }
        return format
    }
}

extension SettingFormat<Bool> {
    static var yesOrNo: Self { Self(.yesOrNo) { $0 ? "yes" : "no" } }

    /// Returns the format of a choice between two named modes.
    static func booleanFormat(falseKeyword: String, trueKeyword: String) -> Self {
        Self(
            choices: [falseKeyword, trueKeyword], parse: { [falseKeyword: false, trueKeyword: true][$0] },
            display: { $0 ? trueKeyword : falseKeyword })
    }
}

extension SettingFormat where Value: RawRepresentable<String> & CaseIterable {
    /// The format of an enum setting, whose text is the raw value of one of the cases.
    static var choice: Self {
        Self(choices: Value.allCases.map(\.rawValue), parse: { Value(rawValue: $0) }, display: { $0.rawValue })
    }
}

extension SettingFormat<SyncPolicy> {
    static var syncPolicy: Self {
        Self(
            choices: SyncPolicy.settings + ["interval:250ms"], parse: { SyncPolicy(setting: $0) },
            display: { $0.setting })
    }
}

// MARK: Names

extension SettingFormat<NodeName> {
    static var nodeName: Self { Self(SettingSyntax.nodeName) }
}

extension SettingFormat<String> {
    static var clusterName: Self { Self(expected: "a name (\(nameRule))", parse: { NodeName.isValid($0) ? $0 : nil }) }
}

extension SettingFormat<String?> {
    static var zone: Self { Self(SettingSyntax.zone) { $0 } }
}

extension SettingFormat<[String]> {
    static var queueNames: Self {
        let names = listFormat(
            elementDescription: "queue names (\(nameRule))", parse: { NodeName.isValid($0) ? $0 : nil })
        return Self(
            parse: { input, reader in
                guard let queues = names.parse(input, &reader) else { return nil }
                if queues.count > Limits.queuesPerWorker {
                    reader.addProblem(
                        "--queues lists \(queues.count) queues; list at most \(Limits.queuesPerWorker), or omit it to run all queues"
                    )
                }
                return queues
            }, display: names.display)
    }
}

// MARK: Addresses

extension SettingFormat<Address> {
    static var listenAddress: Self { Self(SettingSyntax.listenAddress) }
}

extension SettingFormat<String> {
    static var advertisedHost: Self { Self(SettingSyntax.advertisedHost) }
}

extension SettingFormat<[Seed]> {
    static var seeds: Self {
        let seed = SettingSyntax.seed
        return listFormat(elementDescription: seed.expected, parse: seed.parse, display: { $0.name.description })
    }
}

extension SettingFormat<[WebOrigin]> {
    static var webOrigins: Self {
        let origin = SettingSyntax.webOrigin
        return listFormat(elementDescription: origin.expected, parse: origin.parse)
    }
}

extension SettingFormat<String?> {
    static var webLink: Self {
        SettingFormat<String>(
            expected: "a URL that starts with http:// or https://",
            parse: { $0.hasPrefix("http://") || $0.hasPrefix("https://") ? $0 : nil }
        ).optional
    }
}

import ApusPrimitives
import Foundation
public import HTTPTypes

/// The trace export settings, read from the standard OpenTelemetry environment variables.
public struct TraceSettings: Hashable, Sendable {
    /// The collector's URL, including its path.
    public var url: String
    /// Headers to send with each request, such as an API key.
    public var headers: HTTPFields
    public var service: String
    /// The resource attributes from `OTEL_RESOURCE_ATTRIBUTES`, except `service.name`.
    public var resource: [String: String] = [:]  // Bound: the entries of one environment variable.
    public var sampler = TraceSampler()

    private static let endpoint = "OTEL_EXPORTER_OTLP_ENDPOINT"
    private static let tracesEndpoint = "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT"
    private static let headerList = "OTEL_EXPORTER_OTLP_HEADERS"
    private static let tracesHeaderList = "OTEL_EXPORTER_OTLP_TRACES_HEADERS"

    /// Reads the settings. Returns nil if tracing is disabled, or if the endpoint is missing or invalid.
    ///
    /// - Parameter warnings: Receives a message for each invalid value. Such values are ignored rather than fatal,
    ///   because the variables may be meant for other programs.
    public init?(_ environment: [String: String], warnings: inout [String]) {
        func environmentValue(_ name: String) -> String? { environment[name].flatMap { $0.isEmpty ? nil : $0 } }
        guard environmentValue("OTEL_SDK_DISABLED")?.lowercased() != "true",
            environmentValue("OTEL_TRACES_EXPORTER") != "none"
        else {
            return nil
        }
        let name = environmentValue(Self.tracesEndpoint) == nil ? Self.endpoint : Self.tracesEndpoint
        guard var url = environmentValue(name) else { return nil }
        if name == Self.endpoint { url += url.hasSuffix("/") ? "v1/traces" : "/v1/traces" }
        do throws(WebAddress.Invalid) {
            _ = try WebAddress(url)
        } catch {
            warnings.append("\(name) \(error) (example: http://127.0.0.1:4318); trace export is disabled")
            return nil
        }
        self.url = url
        func keyValuePairs(inVariable variableName: String, isValidName: (String) -> Bool) -> [(
            name: String, value: String
        )] {
            (environmentValue(variableName)?.split(separator: ",") ?? []).compactMap { pair in
                // A value may contain spaces, as in `Authorization=Basic dXNl`.
                let parts = pair.split(separator: "=", maxSplits: 1).map { $0.trimmingCharacters(in: .whitespaces) }
                guard parts.count == 2, isValidName(parts[0]) else {
                    warnings.append(
                        "\(variableName) must be a comma-separated list of NAME=VALUE pairs; ignoring an invalid entry")
                    return nil
                }
                return (parts[0], parts[1].removingPercentEncoding ?? parts[1])
            }
        }
        for (name, value) in keyValuePairs(inVariable: "OTEL_RESOURCE_ATTRIBUTES", isValidName: { !$0.isEmpty }) {
            resource[name] = value
        }
        let resourceService = resource.removeValue(forKey: "service.name")
        service = environmentValue("OTEL_SERVICE_NAME") ?? resourceService ?? "apus"
        headers = [:]
        let variableName = environmentValue(Self.tracesHeaderList) == nil ? Self.headerList : Self.tracesHeaderList
        for (name, value) in keyValuePairs(inVariable: variableName, isValidName: { HTTPField.Name($0) != nil }) {
            if let name = HTTPField.Name(name) { headers[name] = value }
        }
        sampler = TraceSampler(
            environmentValue("OTEL_TRACES_SAMPLER"), argument: environmentValue("OTEL_TRACES_SAMPLER_ARG"),
            warnings: &warnings)
        if sampler == .never { return nil }
    }
}

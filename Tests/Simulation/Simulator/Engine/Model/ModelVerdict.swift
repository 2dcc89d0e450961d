/// The result of comparing a cluster with a model.
package enum ModelVerdict: Equatable {
    case passed
    /// The run ended early for this reason, without a difference so far.
    case inconclusive(String)
    /// The first difference from the model, and the actions that led to it.
    case failed(String)

    /// Runs the next comparison, unless this one has not passed.
    func followed(by next: @autoclosure () -> ModelVerdict) -> ModelVerdict { self == .passed ? next() : self }
}

# The workflow of `quorate rollout`. To adapt it, save it and say `quorate rollout start --definition FILE`.
#
# Its input has Group, Steps, StepSeconds, WaitSecondsMax, IfQuiet, RuleOutPoints, LatencyMarginMs and FailingMax.
# The command and the console show the newest `Progress` that a state has got as its input: one entry for each step that has begun.
Comment: Shifts a service to a new group step by step, and goes back if that group is worse
QueryLanguage: JSONata
StartAt: Plan
States:
  Plan:
    Type: Pass
    Assign:
      # From the name of the machine, so that the right to run it is no right to change other services.
      service: "{% $substringAfter($states.context.StateMachine.Name, 'rollout-') %}"
      plan: "{% $states.input %}"
      group: "{% $states.input.Group %}"
    Next: Roll out

  Roll out:
    Type: Parallel
    Lock: "{% 'quorate/services/' & $service & '/rollout' %}"
    Catch:
      - ErrorEquals: [Quorate.Service.Changed, Quorate.Service.Missing]
        Next: Leave as it is
    Output: "{% $states.result[0] %}"
    End: true
    Branches:
      - StartAt: Begin
        States:
          # Changes nothing, and learns the weights. Its compensation is the way back from any step.
          Begin:
            Type: Task
            Resource: arn:aws:states:::quorate:changeService
            Arguments:
              Service: "{% $service %}"
            # A compensation runs without the lock. This keeps the next rollout waiting until this one is back.
            Affects: ["{% 'service/' & $service %}"]
            Combines: {"service/*": SERIAL}
            Retry: &outage
              - {ErrorEquals: [Quorate.Unavailable], MaxAttempts: 1000, MaxDelaySeconds: 30}
            Compensate:
              Resource: arn:aws:states:::quorate:changeService
              Arguments:
                Service: "{% $service %}"
                KeepServing: true
                Settings: >-
                  {% (
                    $before := $operation.result.Groups;
                    $back := $merge([$before, {$group: 0}]);
                    $exists($lookup($before, $group)) and $sum($back.*) > 0 ? {'groups': $back} : {}
                  ) %}
              Retry:
                - {ErrorEquals: [Quorate.Service.Missing, Quorate.Service.Invalid], MaxAttempts: 0}
                - {ErrorEquals: [States.ALL], MaxAttempts: 500, MaxDelaySeconds: 8}
            Assign:
              before: "{% $states.result.Groups %}"
              weights: "{% $states.result.Groups %}"
              others: >-
                {% [$filter($keys($states.result.Groups), function($name) {
                  $name != $group and $lookup($states.result.Groups, $name) > 0
                })] %}
              passed: []
            Output: {Progress: []}
            Next: Is there a next step?

          Is there a next step?:
            Type: Choice
            Choices:
              - Condition: "{% $not($exists($lookup($before, $group))) or $count($others) = 0 %}"
                Next: Nothing to shift
              - Condition: "{% $count($passed) < $count($plan.Steps) %}"
                Assign:
                  share: "{% $plan.Steps[$count($passed)] %}"
                Next: Shift
            Default: Shift all

          # The other groups divide the rest as they did before. Each keeps a weight, so that it can stand in.
          Shift:
            Type: Task
            Resource: arn:aws:states:::quorate:changeService
            Arguments:
              Service: "{% $service %}"
              IfGroups: "{% $weights %}"
              Settings:
                groups: >-
                  {% (
                    $total := $sum($others.$lookup($before, $));
                    $rest := $others.{$: $max([1, $round($lookup($before, $) * (100 - $share) / $total)])};
                    $merge($append($rest, {$group: $share}))
                  ) %}
            Retry: *outage
            Assign:
              weights: "{% $states.result.Groups %}"
              look: {Seconds: 0, MeasuredSeconds: 0, Tally: null}
            Output:
              Progress: "{% [$passed, {'Share': $share}] %}"
            Next: Look

          # It returns at once when the group is worse. Looks get longer as a step lasts, so that the history stays short.
          Look:
            Type: Task
            Resource: arn:aws:states:::quorate:readVerdict
            Arguments:
              Service: "{% $service %}"
              Group: "{% $group %}"
              IfGroups: "{% $weights %}"
              Tally: "{% $look.Tally %}"
              Seconds: >-
                {% (
                  $left := $plan.StepSeconds - $look.MeasuredSeconds;
                  $usual := $min([3600, $max([2, $look.Seconds / 10])]);
                  $left > 0 and $look.Seconds < $plan.StepSeconds ? $min([$usual, $left]) : $usual
                ) %}
              Comparisons: "{% $count($plan.Steps) %}"
              RuleOutPoints: "{% $plan.RuleOutPoints %}"
              LatencyMarginMs: "{% $plan.LatencyMarginMs %}"
              FailingMax: "{% $plan.FailingMax %}"
            Retry: *outage
            Assign:
              look: "{% $states.result %}"
            Output:
              Progress: >-
                {% [$passed, $merge([{'Share': $share}, $sift($states.result, function($value, $name) { $name != 'Tally' })])] %}
            Next: Judge

          Judge:
            Type: Choice
            Choices:
              - Condition: "{% $look.Verdict = 'worse' %}"
                Next: Worse
              - Condition: >-
                  {% $look.MeasuredSeconds >= $plan.StepSeconds and (
                    $look.Verdict != 'too-few-requests' or ($plan.IfQuiet = 'proceed' and $look.Seconds >= $plan.WaitSecondsMax)
                  ) %}
                Assign:
                  passed: "{% $states.input.Progress %}"
                Next: Is there a next step?
              - Condition: "{% $look.Seconds >= $plan.WaitSecondsMax %}"
                Next: No verdict
            Default: Look

          Shift all:
            Type: Task
            Resource: arn:aws:states:::quorate:changeService
            Arguments:
              Service: "{% $service %}"
              IfGroups: "{% $weights %}"
              KeepServing: true
              Settings:
                groups: "{% $merge($append($others.{$: 0}, {$group: 100})) %}"
            Retry: *outage
            Output:
              Progress: "{% [$passed, {'Share': 100}] %}"
            Next: Done

          Done:
            Type: Succeed

          Worse:
            Type: Fail
            Error: Rollout.Worse
            Cause: "{% $look.Reason %}"

          No verdict:
            Type: Fail
            Error: Rollout.NoVerdict
            Cause: "{% 'no verdict after ' & $round($look.Seconds) & ' s: ' & $look.Reason %}"

          Nothing to shift:
            Type: Fail
            Error: Rollout.NothingToShift
            Cause: "{% $service & ' needs the group ' & $group & ', and another group with a weight' %}"

  # Somebody has set other weights, or deleted the service. After a pivot nothing is undone, so that decision stays.
  Leave as it is:
    Type: Task
    Resource: arn:aws:states:::quorate:txn
    Arguments: {}
    Pivot: true
    Retry: *outage
    Output: "{% $states.input %}"
    Next: Overtaken

  Overtaken:
    Type: Fail
    Error: Rollout.Overtaken
    Cause: "{% $states.input.Cause %}"

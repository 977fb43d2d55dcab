name: Tribunal
description: Run or search a suite, and keep its results, with the records and logs of failed runs
inputs:
  command:
    description: Either `run` or `search`
    default: run
  arguments:
    description: Arguments of the command, such as `tribunal/suite.yaml --for 5m`
    required: true
  tribunal:
    description: Path of the program
    default: tribunal
  name:
    description: Name of the artifacts, different for each shard
    default: tribunal
  artifact-budget:
    description: Maximum total size of the failed runs that are kept
    default: 500MB
runs:
  using: composite
  steps:
    - name: Run
      shell: bash
      env:
        COMMAND: ${{ inputs.command }}
        ARGUMENTS: ${{ inputs.arguments }}
        TRIBUNAL: ${{ inputs.tribunal }}
        TRIBUNAL_OUT: ${{ runner.temp }}/tribunal
      run: |
        mkdir -p "$TRIBUNAL_OUT"
        read -ra arguments <<<"$ARGUMENTS"
        "$TRIBUNAL" "$COMMAND" "${arguments[@]}" --junit "$TRIBUNAL_OUT/junit.xml" --summary "$TRIBUNAL_OUT/summary.md"
    - name: Choose what to keep
      if: always()
      shell: bash
      env:
        BUDGET: ${{ inputs.artifact-budget }}
        TRIBUNAL: ${{ inputs.tribunal }}
        KEEP: ${{ runner.temp }}/tribunal-keep
      run: |
        "$TRIBUNAL" report artifacts "$RUNNER_TEMP/tribunal" --small "$KEEP/small" --full "$KEEP/full" --artifact-budget "$BUDGET"
    - name: Keep the small results
      if: always()
      uses: actions/upload-artifact@v6
      with:
        name: ${{ inputs.name }}-small
        path: ${{ runner.temp }}/tribunal-keep/small
    - name: Keep the failed runs
      if: failure()
      uses: actions/upload-artifact@v6
      with:
        name: ${{ inputs.name }}-full
        path: ${{ runner.temp }}/tribunal-keep/full
        if-no-files-found: ignore
        retention-days: 14
    - name: Keep the saved failures
      if: failure()
      uses: actions/upload-artifact@v6
      with:
        name: ${{ inputs.name }}-failures
        path: "**/*.failure.yaml"
        if-no-files-found: ignore
